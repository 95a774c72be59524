package dev.lockstep.repagent.hub;

import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Closing;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/// The files of a machine: its record, its images and its journal. Who changes them sees to it that
/// nobody else does.
final class MachineDisks implements Closeable {
    private final HostFolder folder;
    private final Closing opened = new Closing();
    private final Journal journal;
    private final Replica.RoomWait roomWait;
    private volatile MachineRecord record;
    private volatile Replica replica;

    private MachineDisks(HostFolder folder, MachineRecord record, Replica.RoomWait roomWait) throws IOException {
        this.roomWait = roomWait;
        this.folder = folder;
        this.record = record;
        this.journal = opened.add(Journal.open(folder));
        this.replica = new Replica(journal, List.of(), roomWait);
    }

    /// Opens what is in a folder; a machine that is not known yet has no disks.
    static MachineDisks open(HostFolder folder, Replica.RoomWait roomWait) throws IOException {
        boolean isKnown = MachineRecord.isIn(folder.path());
        MachineRecord record = isKnown ? MachineRecord.load(folder) : MachineRecord.fresh();
        MachineDisks disks = new MachineDisks(folder, record, roomWait);
        boolean done = false;
        try {
            disks.openImages(record.volumes());
            disks.replica.markRecentWritesUnchecked();
            done = true;
            return disks;
        } finally {
            if (!done) {
                disks.close();
            }
        }
    }

    HostFolder folder() {
        return folder;
    }

    MachineRecord record() {
        return record;
    }

    Replica replica() {
        return replica;
    }

    void store(MachineRecord fresh) throws IOException {
        fresh.store(folder);
        record = fresh;
    }

    /// Takes on the volumes that an agent reports. One that is new begins with zeroes; one that has
    /// become longer goes on with them.
    ///
    /// @return the numbers of the volumes, in the order of the report
    /// @throws IOException if one has become shorter, with a sentence for the agent's operator
    List<Integer> take(List<Message.Volume> reported) throws IOException {
        List<Volume> volumes = new ArrayList<>(record.volumes());
        List<Integer> numbers = merge(reported, volumes);
        openImages(volumes);
        // An agent is accepted even while the disk is full.
        if (!volumes.equals(record.volumes())) {
            store(record.with(volumes));
        }
        return numbers;
    }

    /// Returns the numbers that [#take] would return, without changing anything.
    List<Integer> numbers(List<Message.Volume> reported) throws IOException {
        return merge(reported, new ArrayList<>(record.volumes()));
    }

    /// Adds the reported volumes to a list, or updates their sizes, and returns their indexes.
    private static List<Integer> merge(List<Message.Volume> reported, List<Volume> volumes) throws IOException {
        List<Integer> numbers = new ArrayList<>();
        for (Message.Volume volume : reported) {
            long bytes = Math.multiplyExact(volume.sizeSectors(), Protocol.SECTOR_BYTES);
            int number = volumes.stream().map(Volume::name).toList().indexOf(volume.name());
            if (!Protocol.NAME.matcher(volume.name()).matches()) {
                throw new IOException("'%s' is no name for a volume".formatted(volume.name()));
            }
            if (number >= 0 && volumes.get(number).bytes() > bytes) {
                throw new IOException("volume %s has %d bytes, and the hub's replica %d: protect it under another name"
                        .formatted(volume.name(), bytes, volumes.get(number).bytes()));
            }
            Volume now = new Volume(volume.name(), bytes);
            if (number < 0) {
                number = volumes.size();
                volumes.add(now);
            } else {
                volumes.set(number, now);
            }
            numbers.add(number);
        }

        return numbers;
    }

    /// A machine goes home with all its disks or not at all.
    ///
    /// @return whether the agent has no other volumes, and all have the recorded sizes
    /// @throws IOException if an agent does not report one, with a sentence for its operator
    boolean checkAllIn(List<Message.Volume> reported) throws IOException {
        List<String> names = reported.stream().map(Message.Volume::name).toList();
        for (Volume volume : record.volumes()) {
            if (!names.contains(volume.name())) {
                throw new IOException(("the machine comes home with all its disks, and volume %s is missing here:"
                                + " protect a disk of %d bytes under that name")
                        .formatted(volume.name(), volume.bytes()));
            }
        }
        return reported.stream()
                .allMatch(each ->
                        record.volumes().contains(new Volume(each.name(), each.sizeSectors() * Protocol.SECTOR_BYTES)));
    }

    private void openImages(List<Volume> volumes) throws IOException {
        List<ReplicaImage> images = new ArrayList<>(replica.images());
        for (int number = 0; number < volumes.size(); number++) {
            Volume volume = volumes.get(number);
            if (number == images.size()) {
                images.add(openImage(volume, number < record.volumes().size()));
            }
            images.get(number).grow(volume.bytes());
        }
        replica = new Replica(journal, List.copyOf(images), roomWait);
    }

    /// @param isRecorded whether `machine.json` lists the volume, so that its image must exist
    private ReplicaImage openImage(Volume volume, boolean isRecorded) throws IOException {
        List<String> names = folder.names();
        boolean exists = names.contains(volume.image());
        HostFile image = isRecorded && !exists ? null : file(volume.image(), exists);
        if (image == null || (isRecorded && image.size() < volume.bytes())) {
            throw new IOException(
                    "%s is %s. Restore the file, or move the directory %s away to start again without recovery points"
                            .formatted(volume.image(), image == null ? "missing" : "truncated", folder.path()));
        }
        return new ReplicaImage(
                volume.image(), image, file(volume.checksums(), exists && names.contains(volume.checksums())));
    }

    private HostFile file(String name, boolean exists) throws IOException {
        return HostFile.ofData(new Gate(opened.add(exists ? folder.open(name) : folder.create(name))));
    }

    @Override
    public void close() throws IOException {
        opened.close();
    }
}
