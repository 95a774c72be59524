package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.colo.Closing;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.ExtentCursor;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;

/// A machine's disks as they were at a moment, to be written to from there on. What is written lies
/// in overlays; the journal and the images never learn of it.
final class Branch implements Closeable {
    private static final int CLUSTER_BYTES = 64 << 10;
    private static final int COPY_BYTES = 16 << 20;

    /// The most that one change zeroes.
    private static final long ZERO_BYTES = 1L << 39;

    private final Segment start;
    private final Closing opened;
    private final List<Disk> disks;

    private Branch(Segment start, Closing opened, List<Disk> disks) {
        this.start = start;
        this.opened = opened;
        this.disks = disks;
    }

    /// One of the disks.
    private record Disk(BufferOverlay overlay, WrittenDisk written, Export export) {}

    /// Makes the overlay of a volume.
    private interface Layering {
        BufferOverlay over(Volume volume, Gate past, Closing opened) throws IOException;
    }

    /// Disks that are forgotten when they are closed, called `MACHINE/VOLUME@test`.
    static Branch forTest(String machine, MachineDisks disks, Segment start) throws IOException {
        return open(machine, "@test", disks, start, (volume, past, opened) -> {
            String name = volume.name() + ".test";
            BlockDevice store = disks.folder().create(name);
            Gate gate = new Gate(store);
            gate.resize(past.size());
            // It lives as long as it is open.
            disks.folder().delete(name);
            return new BufferOverlay(name, past, store, CLUSTER_BYTES, ByteBudget.unlimited());
        });
    }

    /// The disks of a machine that was recovered, called `MACHINE/VOLUME`, which are found again.
    ///
    /// @param isNew whether nothing was written to them yet
    /// @throws IOException also if what was written is missing
    static Branch recovered(String machine, MachineDisks disks, Segment start, boolean isNew) throws IOException {
        return open(machine, "", disks, start, (volume, past, opened) -> {
            String name = volume.name() + ".recovered";
            Gate map = file(disks, opened, name + ".map", isNew);
            Gate data = file(disks, opened, name + ".data", isNew);
            if (isNew) {
                DurableStore.create(map, data, MapHeader.create(past.size(), CLUSTER_BYTES, "", "", name + ".data"));
            }
            return BufferOverlay.open(name, past, DurableStore.open(map, data), ByteBudget.unlimited());
        });
    }

    /// Forgets what was written to recovered disks.
    static void forget(MachineDisks disks) throws IOException {
        for (Volume volume : disks.record().volumes()) {
            disks.folder().delete(volume.name() + ".recovered.map");
            disks.folder().delete(volume.name() + ".recovered.data");
        }
    }

    private static Gate file(MachineDisks disks, Closing opened, String name, boolean isNew) throws IOException {
        return new Gate(
                opened.add(isNew ? disks.folder().create(name) : disks.folder().open(name)));
    }

    private static Branch open(String machine, String suffix, MachineDisks disks, Segment start, Layering layering)
            throws IOException {
        Closing opened = new Closing();
        List<Disk> made = new ArrayList<>();
        boolean done = false;
        try {
            List<Volume> volumes = disks.record().volumes();
            for (int number = 0; number < volumes.size(); number++) {
                Volume volume = volumes.get(number);
                String name = "%s/%s%s".formatted(machine, volume.name(), suffix);
                PastDisk past = opened.add(disks.replica().view(name, number, start, true));
                BufferOverlay overlay = opened.add(layering.over(volume, new Gate(past), opened));
                WrittenDisk written = new WrittenDisk(new Gate(overlay));
                made.add(new Disk(overlay, written, new Export(name, written)));
            }
            done = true;
            return new Branch(start, opened, made);
        } finally {
            if (!done) {
                opened.close();
            }
        }
    }

    /// The segment that began at the moment.
    Segment start() {
        return start;
    }

    /// By the volumes' numbers.
    List<Export> exports() {
        return disks.stream().map(Disk::export).toList();
    }

    /// The disks with what was written to them, by the volumes' numbers.
    List<WrittenDisk> written() {
        return disks.stream().map(Disk::written).toList();
    }

    /// Makes the images what these disks are, to which nobody writes any more.
    void fold(Replica replica) throws IOException {
        Journal journal = replica.journal();
        for (int number = 0; number < disks.size(); number++) {
            Disk disk = disks.get(number);
            int volume = number;
            long end = Math.ceilDiv(disk.overlay.size(), (long) SavedRun.CLUSTER_BYTES);
            MergedSegments.walk(
                    journal.since(start.span().first()),
                    SavedRun.key(volume, 0),
                    SavedRun.key(volume, end),
                    (from, to, saved) -> {
                        if (saved != null) {
                            copy(replica, volume, SavedRun.offset(from), SavedRun.offset(to));
                        }
                    });
            for (Extent held = disk.overlay.nextHeld(0); held != null; held = disk.overlay.nextHeld(held.end())) {
                copy(replica, volume, held.offset(), held.end());
            }
        }
        replica.reach(new RecoveryPoint(journal.confirmed(), Instant.now(), false, ""));
    }

    private void copy(Replica replica, int volume, long from, long to) throws IOException {
        BufferOverlay disk = disks.get(volume).overlay;
        long end = Math.min(to, disk.size());
        ExtentCursor extents = new ExtentCursor(disk::extents, end);
        for (long at = from; at < end; ) {
            long length = Math.min(ZERO_BYTES, extents.zeroBytes(at));
            ByteBuffer data = JournalEntry.NOTHING;
            if (length == 0) {
                length = Math.min(COPY_BYTES, extents.at(at).length());
                data = ByteBuffer.allocate((int) length);
                disk.read(at, data.duplicate());
            }
            VolumeChange change = new VolumeChange(volume, at, length, Zeroes.fill(data) ? JournalEntry.NOTHING : data);
            replica.apply(List.of(change), replica.journal().confirmed());
            at += length;
        }
    }

    /// Nobody uses the exports any more.
    @Override
    public void close() throws IOException {
        try {
            for (Disk disk : disks) {
                disk.overlay.flush();
            }
        } finally {
            opened.close();
        }
    }
}
