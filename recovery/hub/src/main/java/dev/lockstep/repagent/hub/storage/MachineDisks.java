package dev.lockstep.repagent.hub.storage;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Closer;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The files of a machine: its record, images and journal. The caller serialises changes.
public final class MachineDisks implements Closeable {
    private final LocalDirectory directory;
    private final Closer opened = new Closer();
    private final Journal journal;
    private final IntegrityFile integrity;
    private volatile Map<Integer, BadBlockFilter> recovered = Map.of();
    private final Set<MirroredMap> maps = ConcurrentHashMap.newKeySet();
    private final Replica.SpaceHandler spaceHandler;
    private volatile MachineRecord record;
    private volatile List<Damage> lostFiles = List.of();
    private volatile Replica replica;
    private volatile List<Epoch> epochs;
    private final PointCatalog points;
    private final KeptPoints kept;

    /// Serialises the writes of `machine.json`, because the thread that adds points stores the epochs.
    private final Semaphore storing = new Semaphore(1);

    /// The numbers of the volumes that the agent has reported last.
    private volatile List<Integer> present = List.of();

    private MachineDisks(
            LocalDirectory directory, MachineRecord record, List<Epoch> epochs, Replica.SpaceHandler spaceHandler)
            throws IOException {
        this.spaceHandler = spaceHandler;
        this.directory = directory;
        this.record = record;
        this.integrity = new IntegrityFile(directory);
        this.journal = opened.add(Journal.open(directory, ChecksumStamp.extend(integrity.end(), directory, record)));
        this.replica = new Replica(journal, List.of(), spaceHandler);
        this.epochs = epochs;
        this.points = new PointCatalog(this);
        this.kept = new KeptPoints(this);
    }

    /// Opens a machine's directory. A new machine has no volumes.
    public static MachineDisks open(LocalDirectory directory, Replica.SpaceHandler spaceHandler) throws IOException {
        directory.evictCachedPages();
        boolean isKnown = MachineRecord.isIn(directory.path());
        List<Epoch> epochs = new ArrayList<>();
        MachineRecord record = isKnown ? MachineRecord.load(directory, epochs::add) : MachineRecord.fresh();
        if (epochs.isEmpty()) {
            epochs.add(new Epoch(0, record.volumes().stream().map(Volume::bytes).toList(), 0));
        }
        MachineDisks disks = new MachineDisks(directory, record, epochs, spaceHandler);
        boolean done = false;
        try {
            disks.openImages(record.volumes());
            disks.replica.images().forEach(image -> disks.journal.checkStamp(image.stamp()));
            disks.replica.markRecentWritesUnchecked();
            disks.integrity.applyTo(disks.replica);
            String _ = disks.repairRecord();
            done = true;
            return disks;
        } finally {
            if (!done) {
                disks.opened.close();
            }
        }
    }

    public LocalDirectory directory() {
        return directory;
    }

    public MachineRecord record() {
        return record;
    }

    public Replica replica() {
        return replica;
    }

    public IntegrityFile integrity() {
        return integrity;
    }

    public PointCatalog points() {
        return points;
    }

    public KeptPoints kept() {
        return kept;
    }

    public List<Epoch> epochs() {
        return epochs;
    }

    /// Whether a volume is neither in the newest recovery point nor being added.
    public boolean isRemoved(int volume) {
        return points.isRemoved(volume) && !present.contains(volume);
    }

    /// Whether the replica of a removed volume has been deleted. The volume keeps its number, with a size of 0.
    public boolean isForgotten(String volume) {
        int number = record.volumes().indexOf(new Volume(volume, 0));
        return number >= 0 && points.isRemoved(number);
    }

    /// Returns the numbers of the removed volumes that have a replica, but are in no recovery point.
    ///
    /// @param wasAbsent whether the last connection of the source lacked a volume
    public List<Integer> expiredVolumes(Predicate<String> wasAbsent) {
        List<Volume> volumes = record.volumes();
        return IntStream.range(0, record.recovered() == null ? volumes.size() : 0)
                .filter(number ->
                        isRemoved(number) && wasAbsent.test(volumes.get(number).name()))
                .filter(number -> replica.images().get(number).size() > 0 && !points.isCovered(number))
                .boxed()
                .toList();
    }

    /// Empties the replica of an expired volume. Nothing may use its image. A start completes this after a crash.
    public void forget(int number) throws IOException {
        List<Volume> volumes = new ArrayList<>(record.volumes());
        volumes.set(number, new Volume(volumes.get(number).name(), 0));
        store(record.with(volumes));
        List<ReplicaImage> images = new ArrayList<>(replica.images());
        ReplicaImage old = images.set(number, openImage(volumes.get(number), true));
        replica = new Replica(journal, List.copyOf(images), spaceHandler);
        old.releaseSpace();
    }

    /// Stores [MachineRecord#unsaved] if it has changed.
    public void storeUnsaved(List<String> volumes) throws IOException {
        if (!volumes.equals(record.unsaved())) {
            store(record.withUnsaved(volumes));
        }
    }

    public void store(MachineRecord fresh) throws IOException {
        storing.acquireUninterruptibly();
        try {
            fresh.store(directory, epochs);
            record = fresh;
        } catch (IOException e) {
            throw writeError("machine.json", e);
        } finally {
            storing.release();
        }
    }

    /// Writes the damaged files of the record again, and returns the error that has prevented that, or null.
    @Nullable
    String repairRecord() {
        storing.acquireUninterruptibly();
        try {
            record.repair(directory, epochs);
            return null;
        } catch (IOException e) {
            return "cannot repair machine.json or its copy: " + e.getMessage();
        } finally {
            storing.release();
        }
    }

    /// Describes a failed write of a small file as a full or a failed drive.
    private BlockException writeError(String file, IOException cause) {
        Kind kind = directory.usableBytes() < Protocol.CLUSTER_BYTES ? Kind.NO_SPACE : Kind.IO;
        return new BlockException(
                kind, "cannot write %s in %s: %s".formatted(file, directory.path(), cause.getMessage()), cause);
    }

    void storeEpochs(List<Epoch> fresh) throws BlockException {
        storing.acquireUninterruptibly();
        try {
            record.store(directory, fresh);
            epochs = fresh;
        } catch (IOException e) {
            throw writeError("machine.json", e);
        } finally {
            storing.release();
        }
    }

    /// Adopts the volumes that an agent reports. New volumes, and the new parts of grown ones, start as zeroes.
    ///
    /// @return the volume numbers, in the order of the report
    /// @throws IOException if a volume has shrunk
    public List<Integer> take(List<Message.Volume> reported) throws IOException {
        List<Volume> volumes = new ArrayList<>(record.volumes());
        List<Integer> numbers = merge(reported, volumes);
        openImages(volumes);
        present = numbers;
        // An agent is accepted even while the disk is full.
        if (!volumes.equals(record.volumes())) {
            store(record.with(volumes));
        }
        return numbers;
    }

    /// Returns the numbers that [#take] would return, without changing anything.
    public List<Integer> numbers(List<Message.Volume> reported) throws IOException {
        return merge(reported, new ArrayList<>(record.volumes()));
    }

    /// Adds the reported volumes to a list, or updates their sizes, and returns their indexes.
    private static List<Integer> merge(List<Message.Volume> reported, List<Volume> volumes) throws IOException {
        List<Integer> numbers = new ArrayList<>();
        for (Message.Volume volume : reported) {
            long bytes = Math.multiplyExact(volume.sizeSectors(), SECTOR_BYTES);
            int number = volumes.stream().map(Volume::name).toList().indexOf(volume.name());
            if (!Protocol.NAME.matcher(volume.name()).matches()) {
                throw new IOException("invalid volume name '%s'".formatted(volume.name()));
            }
            if (number >= 0 && volumes.get(number).bytes() > bytes) {
                throw new IOException(
                        ("volume %s has %d bytes, but its replica has %d. A volume cannot shrink; grow the disk, or protect it "
                                        + "under another volume name")
                                .formatted(
                                        volume.name(),
                                        bytes,
                                        volumes.get(number).bytes()));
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

    private void openImages(List<Volume> volumes) throws IOException {
        List<ReplicaImage> images = new ArrayList<>(replica.images());
        for (int number = 0; number < volumes.size(); number++) {
            Volume volume = volumes.get(number);
            if (number == images.size()) {
                images.add(openImage(volume, number < record.volumes().size()));
            }
            images.get(number).grow(volume.bytes());
            if (number >= record.volumes().size()) {
                images.get(number).syncChecksums(Math.max(0, journal.nextNumber() - 2));
            }
        }
        replica = new Replica(journal, List.copyOf(images), spaceHandler);
    }

    /// Opens or creates an image and its checksum file.
    ///
    /// @param isRecorded whether `machine.json` lists the volume, so that its image must exist
    private ReplicaImage openImage(Volume volume, boolean isRecorded) throws IOException {
        List<String> names = directory.names();
        boolean exists = names.contains(volume.image());
        if (volume.bytes() == 0
                && (!exists || directory.path().resolve(volume.image()).toFile().length() > 0)) {
            return new ReplicaImage(volume.image(), file(volume.image(), false), file(volume.checksums(), false));
        }
        HostFile image = isRecorded && !exists ? null : file(volume.image(), exists);
        if (image == null || (isRecorded && image.size() < volume.bytes())) {
            throw new IOException(
                    "%s is %s. Restore the file, or move the directory %s away to start again without recovery points"
                            .formatted(volume.image(), image == null ? "missing" : "truncated", directory.path()));
        }
        return new ReplicaImage(
                volume.image(), image, file(volume.checksums(), exists && names.contains(volume.checksums())));
    }

    private HostFile file(String name, boolean exists) throws IOException {
        return HostFile.ofData(new Gate(opened.add(exists ? directory.open(name) : directory.create(name))));
    }

    /// Stores the known damage for the next start.
    public void storeDamage() {
        integrity.store(replica, recovered);
    }

    /// Returns the disks of a machine that runs on the hub, by volume number.
    Map<Integer, BadBlockFilter> recovered() {
        return recovered;
    }

    /// Returns the modifiable set of the open maps of recovered disks.
    public Set<MirroredMap> maps() {
        return maps;
    }

    /// Replaces the recovered disks. Unless they are new, the stored damage is theirs.
    public void setRecovered(Map<Integer, BadBlockFilter> disks, boolean isNew) {
        if (!isNew) {
            disks.forEach((volume, disk) -> integrity.applyTo(IntegrityFile.RECOVERED - volume, disk.bad()));
        }
        recovered = disks;
    }

    /// Looks for images and overlays that were deleted or truncated. A deleted file stays readable while it is open.
    void findLostFiles() {
        MachineRecord before = record;
        Map<String, Long> needed = new TreeMap<>();
        for (int number = 0; number < before.volumes().size(); number++) {
            Volume volume = before.volumes().get(number);
            needed.put(volume.image(), volume.bytes());
            BadBlockFilter clone = recovered.get(number);
            if (before.recovered() != null && clone != null) {
                needed.put(
                        volume.name()
                                + MachineRecord.overlaySuffix(before.recovered().attempt()) + ".data",
                        clone.size());
            }
        }
        needed.entrySet()
                .removeIf(
                        file -> directory.path().resolve(file.getKey()).toFile().length() >= file.getValue());
        if (record.equals(before)) {
            lostFiles = needed.keySet().stream()
                    .map(
                            file -> new Damage(
                                    file,
                                    "it was deleted or truncated, so the machine will fail when the hub restarts. Before that, copy the data that you need from its exports"))
                    .toList();
        }
    }

    /// Returns the damage found so far in all files.
    public List<Damage> damage() {
        List<Damage> all = new ArrayList<>(replica.damage());
        recovered.values().stream()
                .map(BadBlockFilter::damage)
                .filter(Objects::nonNull)
                .forEach(all::add);
        all.addAll(lostFiles);
        return all;
    }

    @Override
    public void close() throws IOException {
        opened.close();
        storeDamage();
    }
}
