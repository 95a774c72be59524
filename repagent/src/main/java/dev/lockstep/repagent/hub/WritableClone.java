package dev.lockstep.repagent.hub;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.JournalEntry;
import dev.lockstep.block.journal.MergedSegments;
import dev.lockstep.block.journal.PointInTimeView;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.colo.runtime.Time;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Semaphore;

/// Writable disks based on a recovery point, for a recovery or a recovery test. Writes go to overlays and do not
/// affect the journal or the images.
final class WritableClone implements Closeable {
    private static final int CLUSTER_BYTES = 64 << 10;
    private static final int COPY_BYTES = 16 << 20;

    /// The most that one change zeroes.
    private static final long ZERO_BYTES = 1L << 39;

    private final Segment start;
    private final Closer opened;
    private final List<Disk> disks;

    /// Guards `isClosed`.
    private final Semaphore flushing = new Semaphore(1);

    private boolean isClosed;

    private WritableClone(Segment start, Closer opened, List<Disk> disks) {
        this.start = start;
        this.opened = opened;
        this.disks = disks;
    }

    /// One volume of the clone.
    private record Disk(BufferOverlay overlay, DirtyTrackingDisk written, Export export) {}

    /// Creates the overlay of a volume.
    private interface OverlayFactory {
        BufferOverlay over(Volume volume, Gate past, Closer opened) throws IOException;
    }

    /// Creates temporary disks, exported as `MACHINE/VOLUME@test`. Closing them discards their writes.
    static WritableClone forTest(String machine, MachineDisks disks, Segment start) throws IOException {
        return open(machine, "@test", disks, start, (volume, past, opened) -> {
            String name = volume.name() + ".test";
            BlockDevice store = disks.directory().create(name);
            Gate gate = new Gate(store);
            gate.resize(past.size());
            // The file disappears when it is closed.
            disks.directory().delete(name);
            return new BufferOverlay(name, past, store, CLUSTER_BYTES, ByteBudget.unlimited());
        });
    }

    /// Opens the persistent disks of a recovered machine, exported as `MACHINE/VOLUME`.
    ///
    /// @param isNew whether to create the overlays
    /// @throws IOException also if an existing overlay is missing
    static WritableClone recovered(String machine, MachineDisks disks, Segment start, boolean isNew)
            throws IOException {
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

    /// Deletes the overlays of a recovered machine.
    static void forget(MachineDisks disks) throws IOException {
        for (Volume volume : disks.record().volumes()) {
            disks.directory().delete(volume.name() + ".recovered.map");
            disks.directory().delete(volume.name() + ".recovered.data");
        }
    }

    private static Gate file(MachineDisks disks, Closer opened, String name, boolean isNew) throws IOException {
        return new Gate(opened.add(
                isNew ? disks.directory().create(name) : disks.directory().open(name)));
    }

    private static WritableClone open(
            String machine, String suffix, MachineDisks disks, Segment start, OverlayFactory overlays)
            throws IOException {
        Closer opened = new Closer();
        List<Disk> made = new ArrayList<>();
        boolean done = false;
        try {
            List<Volume> volumes = disks.record().volumes();
            for (int number = 0; number < volumes.size(); number++) {
                Volume volume = volumes.get(number);
                String name = "%s/%s%s".formatted(machine, volume.name(), suffix);
                PointInTimeView past = opened.add(disks.replica().view(name, number, start, true));
                BufferOverlay overlay = opened.add(overlays.over(volume, new Gate(past), opened));
                DirtyTrackingDisk written = new DirtyTrackingDisk(
                        new Gate(new CloneSpaceFilter(overlay, disks.replica().space())));
                made.add(new Disk(overlay, written, new Export(name, written)));
            }
            done = true;
            return new WritableClone(start, opened, made);
        } finally {
            if (!done) {
                opened.close();
            }
        }
    }

    /// Returns the segment that starts at the recovery point.
    Segment start() {
        return start;
    }

    /// Returns the exports, by volume number.
    List<Export> exports() {
        return disks.stream().map(Disk::export).toList();
    }

    /// Returns the disks with their dirty bitmaps, by volume number.
    List<DirtyTrackingDisk> written() {
        return disks.stream().map(Disk::written).toList();
    }

    /// Makes the images equal to these disks and adds a recovery point. No client may write to the disks.
    void commitTo(Replica replica) throws IOException {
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
        replica.reach(new RecoveryPoint(journal.confirmed(), Time.now(), false, ""));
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

    /// Flushes and closes the disks. The exports must have no clients.
    @Override
    public void close() throws IOException {
        try (opened) {
            flush(true);
        }
    }

    /// Flushes each disk, even if another fails. It does nothing after the last flush.
    void flush(boolean isLast) throws IOException {
        flushing.acquireUninterruptibly();
        Attempts<IOException> attempts = new Attempts<>(IOException.class);
        try {
            if (!isClosed) {
                isClosed = isLast;
                disks.forEach(disk -> attempts.make(disk.overlay::flush));
            }
        } finally {
            flushing.release();
        }
        attempts.finish();
    }
}
