package dev.lockstep.colo.store;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.checksum.ImageCheck;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.image.switches.ReplicaState;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.function.LongSupplier;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The durable record of one node, and the lock that keeps a second process away from it.
///
/// A store overwrites the older of two slots in place and syncs only its data: a guest may be held until
/// that is done, and a node whose file system is full must still be able to record the loss of its peer.
///
/// If a slot is damaged or missing, the other may be older than the last store. Its record then counts as
/// `open`, so that the pair does not resume without a resync. The same holds if the disk is not the one
/// that the lock file describes; see [DiskMarks].
///
/// One thread at a time may use it. After a failed store every later one fails, because the file's content
/// is unknown until the next start reads it.
public final class StateFile implements AutoCloseable {
    private final Path path;
    private final LockFile lockFile;

    /// The slot that was last read or stored.
    private Optional<Slot> last;

    private long bitmapLabel;
    private String keyId;
    private final Nonce nodeId;
    private final DiskMarks foundMarks;

    /// The line `checksums` as it was read.
    private final Optional<ChecksumVersion> foundChecksums;

    /// The line `checksums` as it is stored. A process that maintains none drops it, as earlier releases do.
    private Supplier<Optional<ChecksumVersion>> checksums = Optional::empty;

    private LongSupplier snapshotList;

    /// The line `sizes` as the next store writes it.
    private Supplier<Map<String, Long>> diskSizes = this::storedSizes;

    /// Whether both slots are known to hold a membership record with snapshots.
    private boolean storedSnapshots;

    private @Nullable IOException broken;

    private DiskIdentity identity;

    private StateFile(Path path, LockFile lockFile, DiskMarks marks, DiskIdentity identity, Optional<Slot> newest) {
        this.foundMarks = marks;
        this.path = path;
        this.lockFile = lockFile;
        this.identity = identity;
        this.last = newest;
        this.bitmapLabel = newest.map(Slot::bitmapLabel).orElse(0L);
        this.keyId = newest.map(Slot::keyId).orElse("");
        this.foundChecksums = newest.flatMap(Slot::checksums);
        long foundList = newest.map(Slot::snapshotList).orElse(0L);
        this.snapshotList = () -> foundList;
        UUID drawn = UUID.randomUUID();
        this.nodeId = newest.flatMap(Slot::node)
                .orElse(new Nonce(drawn.getMostSignificantBits(), drawn.getLeastSignificantBits()));
    }

    /// Locks and reads a state file, which need not exist yet.
    ///
    /// @param marks the marks of the disks, read before they were opened
    /// @param sizes supplies the virtual size of each image
    /// @throws IOException if another process has locked it, if it cannot be read or written, or if both its
    ///     slots are damaged
    public static StateFile open(Path path, DiskMarks marks, Supplier<List<Long>> sizes) throws IOException {
        return open(path, marks, sizes, null);
    }

    /// Locks and reads a state file, and accepts copied or touched files that match their checksums.
    ///
    /// @param disk the only disk, or the concatenation of all; null if it is not open
    public static StateFile open(Path path, DiskMarks marks, Supplier<List<Long>> sizes, @Nullable BlockDevice disk)
            throws IOException {
        LockFile.checkType(path);
        // A record whose store has failed may still be cached.
        List.of(path, slot(path, 0), slot(path, 1)).forEach(PageCache::evict);
        LockFile lockFile = LockFile.open(path, marks, sizes);
        try {
            Optional<Slot> newest = SlotFiles.newest(path);
            DiskIdentity identity = newest.isEmpty()
                    ? DiskIdentity.SAME
                    : lockFile.compare(
                            WriteIntentFile.recordedDiskBytes(bitmap(path)),
                            newest.get(),
                            hasCrashed ->
                                    check(path, newest.get(), disk, sizes.get().size(), hasCrashed));
            StateFile file = new StateFile(
                    path,
                    lockFile,
                    marks,
                    identity,
                    identity == DiskIdentity.CHANGED ? newest.map(Slot::opened) : newest);
            if (newest.isEmpty()) {
                file.prepare();
            }
            return file;
        } catch (IOException e) {
            lockFile.close();
            throw e;
        }
    }

    private static ImageCheck check(Path path, Slot slot, @Nullable BlockDevice disk, int disks, boolean hasCrashed)
            throws IOException {
        if (disk == null) {
            return ImageCheck.UNPROVEN;
        }
        boolean isMember = slot.enrolment().flatMap(Enrolment::membership).isPresent();
        Path marks = isMember ? bitmap(path) : checksumMarks(path);
        return ImageCheck.of(
                disk,
                checksums(path),
                (label, serial) -> new ChecksumVersion(label, serial).belongsTo(slot.checksums(), slot.sequence()),
                hasCrashed ? WriteIntentFile.recordedMarks(marks, isMember ? disks : 1) : null);
    }

    /// Creates the lock file beside the copied slots of a stopped node, for an exact copy of its disk.
    public static void describe(Path path, Disks copy, long diskBytes) throws IOException {
        try (LockFile file = LockFile.open(path, DiskMarks.read(copy), () -> List.of(diskBytes))) {
            file.claim();
            file.recordModificationTimes();
        }
    }

    /// Keeps other commands from writing the local disks that have no state beside them; see [ReplicaState]. A state
    /// beside a symbolic link is not beside its target.
    public static void markImages(Path path, Disks disks) {
        disks.all().stream()
                .flatMap(disk -> Stream.ofNullable(disk.file()))
                .filter(file -> Files.isSymbolicLink(file) || !path.equals(Path.of(file + ReplicaState.PAIR_SUFFIX)))
                .forEach(file -> ReplicaState.link(file, path));
    }

    /// Returns the file of the write-intent bitmap that belongs to a state file.
    public static Path bitmap(Path path) {
        return path.resolveSibling(path.getFileName() + ".regions");
    }

    /// Returns the checksum file that belongs to a state file.
    public static Path checksums(Path path) {
        return path.resolveSibling(path.getFileName() + ".crc");
    }

    /// Returns the file that belongs to a state file and has a copy of the checksum file's list of bad blocks.
    public static Path badBlocks(Path path) {
        return path.resolveSibling(path.getFileName() + ".bad");
    }

    /// Returns the bitmap of the regions in which a pair's checksum file may be out of date.
    public static Path checksumMarks(Path path) {
        return path.resolveSibling(path.getFileName() + ".dirty");
    }

    /// Returns the number of the last store.
    public long sequence() {
        return last.map(Slot::sequence).orElse(0L);
    }

    /// Whether a checksum file describes the disks that were found at the start: the last process has maintained it,
    /// and neither it nor this file has been restored from another time.
    public boolean vouchesForChecksums(ChecksumVersion version) {
        return identity != DiskIdentity.CHANGED
                && !lockFile.followsOtherDisk()
                && version.belongsTo(foundChecksums, sequence());
    }

    /// Records with every further store that this process maintains the checksums.
    ///
    /// @param serial returns the checksum file's durable serial number, without blocking
    public void maintainChecksums(LongSupplier serial) {
        long label = sequence();
        checksums = () -> Optional.of(new ChecksumVersion(label, serial.getAsLong()));
    }

    /// Returns the number that the snapshot journal's list has reached. A lower one shows a restored journal.
    public long snapshotList() {
        return snapshotList.getAsLong();
    }

    /// Records the number of the snapshot journal's list with every further store.
    public void maintainSnapshotList(LongSupplier number) {
        snapshotList = number;
    }

    /// Returns the label that the write-intent bitmap has reached. A lower one shows an older file.
    public long bitmapLabel() {
        return bitmapLabel;
    }

    /// Records the bitmap's durable label with every further store.
    public void setBitmapLabel(long label) {
        bitmapLabel = label;
    }

    /// Returns the ID of the key with which the node has run; empty if its disks are not encrypted.
    public String keyId() {
        return keyId;
    }

    /// Records the ID of the node's key with every further store.
    public void setKeyId(String id) {
        keyId = id;
    }

    /// Reads the lineage of a complete disk from a state file, which may be in use; empty if it cannot be read.
    public static Optional<Lineage> lineage(Path path) {
        try {
            return SlotFiles.newest(path)
                    .filter(slot -> slot.record().isShared())
                    .map(slot -> Lineage.of(slot.record(), slot.stamp()));
        } catch (IOException _) {
            return Optional.empty();
        }
    }

    /// Returns the record that was last read or stored.
    public Optional<DurableRecord> record() {
        return last.map(Slot::record);
    }

    /// Returns the volume's owner that was last read or stored.
    public Optional<Ownership> owner() {
        return last.flatMap(Slot::owner);
    }

    /// Returns the node's name and membership record that were last read or stored; empty in a pair.
    public Optional<Enrolment> enrolment() {
        return last.flatMap(Slot::enrolment);
    }

    /// Returns the stamp that was last read or stored; 0 if there is none.
    public long stamp() {
        return last.map(Slot::stamp).orElse(0L);
    }

    /// Returns the longest read lease that the node may have granted, as last read or stored; 0 if it is unknown.
    public long leaseNanos() {
        return last.map(Slot::leaseNanos).orElse(0L);
    }

    /// Returns when a disk was last written before it was opened; 0 if that is unknown.
    public long modifiedMillis() {
        return lockFile.isVerified() ? 0 : foundMarks.modifiedMillis();
    }

    /// Returns the marks that the disks had at the start.
    public DiskMarks foundMarks() {
        return foundMarks;
    }

    /// Returns when the last record was stored; 0 if there is none.
    public long storedMillis() {
        return storedMillis(path);
    }

    static long storedMillis(Path path) {
        return Math.max(
                slot(path, 0).toFile().lastModified(), slot(path, 1).toFile().lastModified());
    }

    /// Returns the ID of the node, which is drawn once and stored with every record.
    public Nonce nodeId() {
        return nodeId;
    }

    /// Returns whether the record that was found describes the present disks; `SAME` if there was none.
    public DiskIdentity diskIdentity() {
        return identity;
    }

    /// Whether a disk was other storage at the start than the one that the record was stored for, and no proven copy of
    /// it. Without a record, every disk is foreign.
    public boolean isForeign(Disks.Disk disk) {
        return last.isEmpty() || (lockFile.isForeign(disk.name()) && !foundMarks.isAmong(disk, storedStorage()));
    }

    private List<String> storedStorage() {
        return last.map(Slot::storage).orElse(List.of());
    }

    /// Returns why the record does not describe the present disks; empty if it does.
    public Optional<String> damage() {
        return lockFile.damage();
    }

    /// Whether the disks are known to have lost data, and not only to have been changed.
    public boolean isDamaged() {
        return lockFile.isDamaged();
    }

    /// Durably records that the disks have lost data. They count as changed until a record is stored for them.
    public void markDamaged(String reason) throws IOException {
        try {
            lockFile.markDamaged(reason);
        } catch (IOException e) {
            throw new IOException("state file %s cannot be written: %s".formatted(path, FileErrors.reason(e)), e);
        }
        identity = DiskIdentity.CHANGED;
        last = last.map(Slot::opened);
    }

    /// Whether a truncation would have been detected. That is not so before the first store to a file of an earlier
    /// release that has recorded no sizes.
    public boolean knowsSizes() {
        return lockFile.knowsSizes();
    }

    /// Whether a file was grown or copied, or the disks were rearranged, since an open record was last stored.
    public boolean hasGrown() {
        return lockFile.hasGrown() || lockFile.isRearranged();
    }

    /// Whether a disk may have been replaced or modified since the record was stored.
    public boolean isTouched(Disks.Disk disk) {
        return identity == DiskIdentity.CHANGED || lockFile.hasGrown(disk.name());
    }

    /// Reads the size of each disk whose image does not show it, by the disk's name; empty if there is no record.
    public static Optional<Map<String, Long>> sizes(Path path) {
        try {
            List.of(slot(path, 0), slot(path, 1)).forEach(PageCache::evict);
            return SlotFiles.newest(path).map(Slot::sizes);
        } catch (IOException _) {
            // Opening the state file reports the failure.
            return Optional.empty();
        }
    }

    private Map<String, Long> storedSizes() {
        return last.map(Slot::sizes).orElse(Map.of());
    }

    /// Records the disks' sizes with every further store.
    public void maintainSizes(Supplier<Map<String, Long>> present) {
        diskSizes = present;
    }

    /// Records the sizes of the images and the disks, after a resize is durable.
    public void recordSizes() throws IOException {
        lockFile.recordSizes();
        if (last.isPresent() && !diskSizes.get().equals(storedSizes())) {
            // The record is stored again, and the lock file stays as it is.
            store(last.get().record(), DiskIdentity.UNKNOWN);
        }
    }

    /// Sets the marks of disks that were replaced while they were marked as damaged.
    public void useMarks(DiskMarks marks) {
        lockFile.useMarks(marks);
    }

    /// Makes a record durable.
    ///
    /// @param disk whether the record describes the present disks. A replaced disk is not described until
    ///     it has been resynchronised, or an operator has promoted it
    public void store(DurableRecord next, DiskIdentity disk) throws IOException {
        store(next, disk, owner(), enrolment(), stamp(), leaseNanos());
    }

    /// Makes a record durable together with the volume's owner, its members, the stamp and the read lease.
    public void store(
            DurableRecord next,
            DiskIdentity disk,
            Optional<Ownership> nextOwner,
            Optional<Enrolment> nextEnrolment,
            long nextStamp,
            long nextLeaseNanos)
            throws IOException {
        if (broken != null) {
            throw new IOException(
                    "state file %s cannot be written after an earlier failure; restart this node".formatted(path),
                    broken);
        }
        try {
            // A closed record lets the pair resume, so it must not hide that a disk has grown.
            if (disk == DiskIdentity.SAME && (next.open() || !hasGrown())) {
                lockFile.claim();
            } else if (disk == DiskIdentity.CHANGED) {
                lockFile.disown();
            }
            // The first record goes into every slot, so that no later one takes more space. So does the first of a
            // process that has snapshots, because an earlier release would fall back to a slot that it can read.
            // So do new sizes, because a damaged slot must not undo a resize.
            Map<String, Long> sizes = diskSizes.get();
            boolean hasSnapshots = nextEnrolment
                    .flatMap(Enrolment::membership)
                    .flatMap(Membership::snapshots)
                    .isPresent();
            boolean everySlot = (hasSnapshots && !storedSnapshots) || !sizes.equals(storedSizes());
            List<String> storage = disk == DiskIdentity.SAME ? lockFile.marks().digests() : storedStorage();
            long end = Math.max(SlotFiles.COUNT, sequence() + (everySlot ? SlotFiles.COUNT : 1));
            while (sequence() < end) {
                Slot slot = new Slot(
                        sequence() + 1,
                        next,
                        nextOwner,
                        nextEnrolment,
                        nextStamp,
                        Optional.of(nodeId),
                        checksums.get(),
                        snapshotList.getAsLong(),
                        nextLeaseNanos,
                        bitmapLabel,
                        sizes,
                        storage,
                        keyId);
                SlotFiles.write(path, slot(path, (int) (sequence() % SlotFiles.COUNT)), slot.padded());
                last = Optional.of(slot);
            }
            storedSnapshots = hasSnapshots;
        } catch (IOException e) {
            broken = e;
            throw new IOException("state file %s cannot be written: %s".formatted(path, FileErrors.reason(e)), e);
        }
    }

    /// Reserves the space for the first record. That record is written after the peer has joined, which
    /// is too late to find the file system full.
    private void prepare() throws IOException {
        try {
            lockFile.claim();
            Files.write(SideFiles.createIfMissing(SlotFiles.temporary(path)), new byte[SlotFiles.COUNT * Slot.BYTES]);
        } catch (IOException e) {
            Files.deleteIfExists(SlotFiles.temporary(path));
            throw new IOException(
                    "state file %s cannot be written: %s; free some space there, or name another file with --state"
                            .formatted(path, FileErrors.reason(e)),
                    e);
        }
    }

    @Override
    public void close() throws IOException {
        if (last.isEmpty()) {
            Files.deleteIfExists(SlotFiles.temporary(path));
        }
        try (lockFile) {
            if (last.isPresent()) {
                lockFile.recordModificationTimes();
            }
        }
    }

    /// Returns the file of one of the two slots.
    public static Path slot(Path path, int index) {
        return path.resolveSibling(path.getFileName() + "." + index);
    }
}
