package dev.lockstep.repagent.hub.failover;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.MergedSegments;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.BadBlockFilter;
import dev.lockstep.repagent.hub.storage.Epoch;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.MirroredMap;
import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/// Writable disks based on a recovery point, for a recovery or a recovery test. Writes go to overlays and do not
/// affect the journal or the images.
public final class WritableClone implements Closeable {
    private static final Pattern OVERLAY = Pattern.compile(".*(\\.recovered\\d*)\\.(?:map|map\\.copy|data)");

    private final Segment start;
    private final Closer opened;
    private final List<Disk> disks;

    /// Guards `isClosed`.
    private final Semaphore flushing = new Semaphore(1);

    private boolean isClosed;
    private volatile boolean isMarked;

    private WritableClone(Segment start, Closer opened, List<Disk> disks) {
        this.start = start;
        this.opened = opened;
        this.disks = disks;
    }

    /// One volume of the clone.
    private record Disk(
            int number, Volume volume, Gate past, BufferOverlay overlay, DirtyTrackingDisk written, Export export) {}

    /// Creates the overlay of a volume.
    private interface OverlayFactory {
        BufferOverlay over(Volume volume, Gate past, Closer opened) throws IOException;
    }

    /// Creates temporary disks, exported as `MACHINE/VOLUME@test`. Closing them discards their writes.
    public static WritableClone forTest(String machine, MachineDisks disks, Segment start) throws IOException {
        return open(machine, "@test", disks, start, (volume, past, opened) -> {
            String name = volume.name() + ".test";
            BlockDevice store = disks.directory().create(name);
            Gate gate = new Gate(store);
            gate.resize(past.size());
            // The file disappears when it is closed.
            disks.directory().delete(name);
            return new BufferOverlay(name, past, store, clusterBytes(past), ByteBudget.unlimited());
        });
    }

    /// Opens the persistent disks of a recovered machine, exported as `MACHINE/VOLUME`.
    ///
    /// @param isNew whether to create the overlays
    /// @throws IOException also if an existing overlay is missing
    static WritableClone recovered(String machine, MachineDisks disks, Segment start, int attempt, boolean isNew)
            throws IOException {
        return open(machine, "", disks, start, (volume, past, opened) -> {
            String name = volume.name() + MachineRecord.overlaySuffix(attempt);
            LocalDirectory directory = disks.directory();
            Gate data = new Gate(opened.add(isNew ? directory.create(name + ".data") : directory.open(name + ".data")));
            if (isNew) {
                directory.delete(name + ".map.copy");
                try (BlockDevice map = directory.create(name + ".map")) {
                    DurableStore.create(
                            new Gate(map),
                            data,
                            MapHeader.create(past.size(), clusterBytes(past), "", "", name + ".data"));
                }
            }
            MirroredMap map = MirroredMap.open(directory, name + ".map", data, opened);
            disks.maps().add(map);
            opened.add(() -> disks.maps().remove(map));
            OverlayStamp stamp = new OverlayStamp(data);
            DurableStore store = DurableStore.open(new Gate(map), new Gate(stamp));
            BufferOverlay overlay = BufferOverlay.open(name, past, store, ByteBudget.unlimited());
            stamp.attach(overlay, store, directory.path().resolve(name + ".data"));
            if (isNew) {
                stamp.flush();
            }
            return overlay;
        });
    }

    /// Deletes the overlays that the machine's record does not refer to.
    static void deleteUnused(MachineDisks disks) throws IOException {
        MachineRecord.Recovered used = disks.record().recovered();
        for (String name : disks.directory().names()) {
            Matcher overlay = OVERLAY.matcher(name);
            if (overlay.matches()
                    && (used == null || !overlay.group(1).equals(MachineRecord.overlaySuffix(used.attempt())))) {
                disks.directory().delete(name);
            }
        }
    }

    /// Returns 4 KiB, so that a write does not depend on the neighbouring blocks, which may be damaged. Disks above
    /// 2 TiB have larger clusters, which keep the map within 64 MiB.
    private static int clusterBytes(Gate disk) {
        return Math.clamp(Long.highestOneBit(disk.size() - 1) >> 28, SavedRun.CLUSTER_BYTES, Protocol.CLUSTER_BYTES);
    }

    private static WritableClone open(
            String machine, String suffix, MachineDisks disks, Segment start, OverlayFactory overlays)
            throws IOException {
        Closer opened = new Closer();
        List<Disk> made = new ArrayList<>();
        boolean done = false;
        try {
            for (var covered : disks.points().volumes(start).entrySet()) {
                int number = covered.getKey();
                Volume volume = covered.getValue();
                String name = "%s/%s%s".formatted(machine, volume.name(), suffix);
                Gate past = new Gate(opened.add(disks.replica().view(name, number, volume.bytes(), start)));
                BufferOverlay overlay = opened.add(overlays.over(volume, past, opened));
                DirtyTrackingDisk written = new DirtyTrackingDisk(
                        new Gate(new CloneSpaceFilter(overlay, disks.replica().space(), !suffix.isEmpty())));
                made.add(new Disk(number, volume, past, overlay, written, new Export(name, written)));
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
    public Segment start() {
        return start;
    }

    /// Returns the exports, in the order of the volumes.
    public List<Export> exports() {
        return disks.stream().map(Disk::export).toList();
    }

    /// Returns the volumes that a failback copies to an agent, by number.
    ///
    /// @param wasAbsent whether the last connection of the source lacked a volume
    /// @throws IOException if the agent lacks one, unless it was removed from the machine and is unchanged here
    SortedMap<Integer, Volume> returningTo(
            List<Message.Volume> reported, MachineDisks machine, Predicate<String> wasAbsent) throws IOException {
        List<Integer> present = machine.numbers(reported);
        SortedMap<Integer, Volume> volumes = new TreeMap<>();
        disks.stream()
                .filter(disk -> present.contains(disk.number))
                .forEach(disk -> volumes.put(disk.number, disk.volume));
        for (Disk disk : disks) {
            boolean isWritten = disk.overlay.nextHeld(0) != null;
            boolean isRemoved = machine.points().isRemoved(disk.number) || wasAbsent.test(disk.volume.name());
            if (present.contains(disk.number)) {
                // A point without a list of volumes shows a later volume as a hole, which must not erase the source.
                if (!isWritten
                        && disk.number > volumes.firstKey()
                        && Epoch.of(machine.epochs(), start.span().first()).segment() == 0
                        && new ExtentCursor(new Gate(disk.written)::extents, disk.volume.bytes()).zeroBytes(0)
                                == disk.volume.bytes()) {
                    volumes.remove(disk.number);
                }
            } else if (volumes.isEmpty() || isWritten || !isRemoved) {
                throw new IOException(
                        ("a failback needs all volumes, but volume %s is missing on the source host. Add a disk of %d "
                                        + "bytes under that name")
                                .formatted(
                                        disk.volume.name(),
                                        machine.record()
                                                .volumes()
                                                .get(disk.number)
                                                .bytes()));
            }
        }
        return volumes;
    }

    /// Rejects a failback that may zero the growth of a disk. A point without sizes shows that part as a final hole.
    void checkGrowth(MachineDisks machine) throws IOException {
        for (Disk disk : Epoch.of(machine.epochs(), start.span().first()).segment() == 0 ? disks : List.<Disk>of()) {
            long size = disk.volume.bytes();
            ExtentCursor extents = new ExtentCursor(disk.past::extents, size);
            long end = 0;
            for (long at = extents.zeroBytes(0); at < size; at = end + extents.zeroBytes(end)) {
                end = at + extents.at(at).length();
            }
            // A later volume that is blank and unchanged does not fail back.
            if ((end > 0 || disk.number == 0 || disk.overlay.nextHeld(0) != null)
                    && new ExtentCursor(machine.replica().images().get(disk.number)::extents, size).zeroBytes(end)
                            < size - end) {
                throw new IOException(
                        ("cannot fail back: the source host has later data in volume %s from offset %d, which would be "
                                        + "zeroed. An earlier release stored the recovery point without sizes, so the disk may "
                                        + "have grown since. Copy that data if you need it, and pass --force")
                                .formatted(disk.volume.name(), end));
            }
        }
    }

    /// Whether a failback of these volumes covers all of the agent's disks.
    static boolean isSameLayout(SortedMap<Integer, Volume> volumes, List<Message.Volume> reported) {
        return reported.stream()
                .allMatch(each ->
                        volumes.containsValue(new Volume(each.name(), each.sizeSectors() * Protocol.SECTOR_BYTES)));
    }

    /// Returns some disks with their dirty bitmaps, by volume number.
    SortedMap<Integer, DirtyTrackingDisk> written(Set<Integer> volumes) {
        SortedMap<Integer, DirtyTrackingDisk> written = new TreeMap<>();
        disks.stream()
                .filter(disk -> volumes.contains(disk.number))
                .forEach(disk -> written.put(disk.number, disk.written));
        return written;
    }

    /// Returns all disks, by volume number.
    Map<Integer, BadBlockFilter> filters() {
        return disks.stream().collect(Collectors.toMap(Disk::number, Disk::written));
    }

    /// Whether a client has changed a disk.
    boolean hasWrites() {
        return disks.stream().anyMatch(disk -> disk.overlay.nextHeld(0) != null);
    }

    /// Returns all disks. The first call marks where they or the replica have changed since the recovery point.
    List<DirtyTrackingDisk> markUncommitted(Journal journal) throws IOException {
        for (Disk disk : isMarked ? List.<Disk>of() : disks) {
            long end = Math.ceilDiv(disk.overlay.size(), (long) SavedRun.CLUSTER_BYTES);
            MergedSegments.walk(
                    journal.since(start.span().first()),
                    SavedRun.key(disk.number, 0),
                    SavedRun.key(disk.number, end),
                    (from, to, saved) -> {
                        if (saved != null) {
                            disk.written.markUncommitted(SavedRun.offset(from), SavedRun.offset(to));
                        }
                    });
            for (Extent held = disk.overlay.nextHeld(0); held != null; held = disk.overlay.nextHeld(held.end())) {
                disk.written.markUncommitted(held.offset(), held.end());
            }
        }
        isMarked = true;
        return disks.stream().map(Disk::written).toList();
    }

    /// Flushes and closes the disks. The exports must have no clients.
    @Override
    public void close() throws IOException {
        try (opened) {
            flush(true);
        }
    }

    /// Flushes each disk, even if another fails. It does nothing after the last flush.
    public void flush(boolean isLast) throws IOException {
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
