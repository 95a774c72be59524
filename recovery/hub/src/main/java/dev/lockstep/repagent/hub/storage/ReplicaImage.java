package dev.lockstep.repagent.hub.storage;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.checksum.ChecksumCache;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.checksum.DriveReader;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.runtime.Time;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.BitSet;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import java.util.function.LongConsumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The newest state of a volume: a sparse raw image, with a checksum for each 4 KiB cluster.
///
/// Checksums are written with the data, but synced only before each recovery point. After a crash
/// they are therefore valid except in the clusters written since the newest recovery point, which the
/// journal lists. Those clusters are **unchecked** until their checksums have been computed again. So
/// is all of an image that has no complete checksum file, such as one written by an earlier release.
///
/// A cluster is **damaged** if the drive cannot read it, or if it does not match its checksum.
/// One thread writes. Any thread may read.
public final class ReplicaImage {
    private static final int CLUSTER = SavedRun.CLUSTER_BYTES;
    private static final Logger LOG = LoggerFactory.getLogger(ReplicaImage.class);

    /// Stands for a cluster whose data is unknown. It stays damaged even if its checksum is computed again.
    private static final ByteBuffer LOST = StandardCharsets.US_ASCII.encode("lockstep: lost.\n".repeat(CLUSTER / 16));

    /// [#syncChecksums] computes the checksums of up to 256 MiB itself. More are left to the background.
    private static final long CLUSTERS_AT_SYNC_MAX = (256 << 20) / CLUSTER;

    /// Limits the unwritten checksums to 16 MiB.
    private static final int DIRTY_PAGES_MAX = (int) (Budgets.CHECKSUM_CACHE / 2 / 4096);

    private final String name;
    private final HostFile data;
    private final HostFile checksumFile;
    private final ChecksumFile checksums;
    private volatile boolean hasSyncFailed;
    private final DriveReader drive = new DriveReader(() -> hasSyncFailed, Time::nanos);

    /// Makes a cluster and its checksum change together.
    private final RangeLock ranges = new RangeLock(CLUSTER);

    /// Serialises the changes of `stamp`.
    private final RangeLock header = new RangeLock();

    private volatile ChecksumStamp stamp;

    private final AtomicBoolean needsSync = new AtomicBoolean();

    /// The clusters that failed their last check.
    private volatile ClusterBitmap damaged;

    /// The clusters whose checksums have to be computed.
    private volatile ClusterBitmap unchecked;

    /// Opens an image. A new image is empty and is then given its size with [#grow].
    ///
    /// @param name the name of the image's file
    ReplicaImage(String name, HostFile data, HostFile checksumFile) throws BlockException {
        this.name = name;
        this.data = data;
        this.checksumFile = checksumFile;
        this.checksums = new ChecksumFile(
                checksumFile, ChecksumStamp.BYTES, new ChecksumCache(0, DIRTY_PAGES_MAX), this::loseChecksums);
        damaged = new ClusterBitmap(clusterAfter(data.size()));
        unchecked = new ClusterBitmap(damaged.size());
        ByteBuffer page = ByteBuffer.allocate(ChecksumStamp.BYTES);
        try {
            checksumFile.read(0, page);
        } catch (BlockException e) {
            loseChecksums(0, damaged.size(), e);
        }
        stamp = ChecksumStamp.parse(page.clear());
        if (!stamp.isComplete() || !checksums.covers(damaged.size())) {
            storeHeader(new ChecksumStamp(false, stamp.sealed(), stamp.mayBeAhead()));
            checksums.grow(damaged.size());
            markUnchecked(0, data.size());
        }
    }

    private void loseChecksums(long first, long end, BlockException cause) throws BlockException {
        if (cause.kind() != BlockException.Kind.IO) {
            throw cause;
        }
        if (unchecked.count() == 0) {
            LOG.warn("{}. These checksums will be computed again. Check the hub's drive", cause.getMessage());
        }
        markUnchecked(first * CLUSTER, (end - first) * CLUSTER);
    }

    private void storeHeader(ChecksumStamp fresh) throws BlockException {
        fresh.write(checksumFile, 0);
        checksumFile.sync();
        stamp = fresh;
    }

    ChecksumStamp stamp() {
        return stamp;
    }

    /// Records that the hub may have been restored. That lasts until a recovery point has no known damage.
    public void markMayBeAhead() throws BlockException {
        try (Hold _ = header.exclusive(0, 1)) {
            storeHeader(new ChecksumStamp(stamp.isComplete(), stamp.sealed(), true));
        }
    }

    private static long clusterAfter(long offset) {
        return Math.ceilDiv(offset, CLUSTER);
    }

    public long size() {
        return data.size();
    }

    /// Appends zeroes up to a size, and makes the image durable. No write may be in progress.
    void grow(long bytes) throws BlockException {
        if (bytes > data.size()) {
            checksums.grow(clusterAfter(bytes));
            checksumFile.zero(ChecksumStamp.trailerAt(size()), ChecksumStamp.BYTES, WriteFlag.UNMAP);
            checksumFile.sync();
            try (Hold _ = ranges.exclusive(0, bytes)) {
                damaged = damaged.enlarged(clusterAfter(bytes));
                unchecked = unchecked.enlarged(clusterAfter(bytes));
            }
            data.grow(bytes);
        }
        // A process that was killed may have left data that is not durable yet.
        data.sync();
    }

    /// Frees the space of an image whose files have been deleted, but stay open until the machine is closed.
    void releaseSpace() throws BlockException {
        data.gate().resize(0);
        checksumFile.gate().resize(0);
    }

    /// Declares the checksums of a range unknown.
    void markUnchecked(long offset, long length) {
        long end = Math.min(unchecked.size(), clusterAfter(offset + length));
        unchecked.set(Math.min(end, offset / CLUSTER), end);
    }

    /// Declares clusters damaged until they pass [#verify] or are overwritten.
    void markDamaged(long first, long end) {
        damaged.set(Math.min(first, damaged.size()), Math.min(end, damaged.size()));
    }

    /// Returns the clusters that failed their last check. The caller must not change the bitmap.
    public ClusterBitmap damaged() {
        return damaged;
    }

    /// Describes the damage found so far, or returns null.
    public @Nullable Damage damage() {
        ClusterBitmap found = damaged;
        return found.count() == 0
                ? null
                : new Damage(
                        name,
                        ("%d KiB on the hub's drive are unreadable or do not match their checksums, the first at offset %d."
                                        + " Recovery points cannot be read there until a connected agent has sent the data again")
                                .formatted(found.count() * CLUSTER / 1024, found.nextSet(0) * CLUSTER));
    }

    /// Fills the buffer.
    ///
    /// @throws BlockException with `CORRUPT` if a cluster is damaged
    void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            for (long at = offset; target.hasRemaining(); ) {
                int skip = (int) (at % CLUSTER);
                int length = Math.min(target.remaining(), CopyBuffers.BYTES - skip);
                BitSet bad =
                        readClusters(at / CLUSTER, buffer.clear().limit((int) clusterAfter(skip + length) * CLUSTER));
                if (!bad.isEmpty()) {
                    throw new Damage(
                                    name,
                                    "the cluster at offset %d is unreadable or does not match its checksum"
                                            .formatted(at - skip + (long) bad.nextSetBit(0) * CLUSTER))
                            .error();
                }
                target.put(buffer.slice(skip, length));
                at += length;
            }
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }

    /// Reads whole clusters into a buffer, from index 0 to its limit, and checks them.
    ///
    /// @return the damaged ones, counted from `first`
    BitSet readClusters(long first, ByteBuffer target) throws BlockException {
        try (Hold _ = ranges.shared(first * CLUSTER, target.limit())) {
            return check(first, target);
        }
    }

    /// Implements [#readClusters]. The caller holds the range.
    private BitSet check(long first, ByteBuffer target) throws BlockException {
        int length = (int) Math.min(target.limit(), size() - first * CLUSTER);
        ByteBuffer stored = target.slice(0, length);
        Zeroes.put(target.slice(length, target.limit() - length));
        BitSet bad = drive.readNow(data.gate(), first * CLUSTER, stored)
                ? new BitSet()
                : drive.read(data.gate(), first * CLUSTER, stored);
        int[] sums = checksums.read(first, target.limit() / CLUSTER);
        for (int index = 0; index < sums.length; index++) {
            long cluster = first + index;
            if (bad.get(index)) {
                target.put(index * CLUSTER, LOST, 0, CLUSTER);
                damaged.set(cluster);
            } else if (sums[index] == ChecksumFile.checksum(target, index * CLUSTER)) {
                // The page cache may still hold what the drive has lost.
                if (PageCache.isBypassed()) {
                    damaged.clear(cluster);
                }
            } else if (damaged.get(cluster)
                    || !unchecked.get(cluster)
                    || target.slice(index * CLUSTER, SECTOR_BYTES).equals(LOST.slice(0, SECTOR_BYTES))) {
                damaged.set(cluster);
                bad.set(index);
            }
        }
        return bad;
    }

    /// Reads for a comparison with the source disk, in which damage is only a difference.
    ///
    /// @param offset the start of a cluster
    /// @param target with a capacity of whole clusters; filled from index 0
    public void readToCompare(long offset, ByteBuffer target) throws BlockException {
        BitSet _ =
                readClusters(offset / CLUSTER, target.duplicate().limit((int) clusterAfter(target.limit()) * CLUSTER));
        target.position(target.limit());
    }

    /// Starts the kernel's read-ahead of a page: a non-blocking read does that even if it fails.
    ///
    /// @param probe a direct buffer, which is overwritten
    void prefetch(long offset, ByteBuffer probe) throws BlockException {
        boolean _ = data.readNow(offset, probe.clear().limit(1));
    }

    /// Tries to replace a damaged cluster with its original data, taken from a change that overwrites it.
    /// That succeeds if the new data matches the stored checksum. It also succeeds if the new data is what
    /// the image holds, because then only the checksum was damaged, unless the image may be ahead of it.
    ///
    /// @param found the cluster as it was read; replaced on success
    boolean restore(long cluster, ByteBuffer found, VolumeChange change) throws BlockException {
        long start = cluster * CLUSTER;
        int length = (int) Math.min(CLUSTER, size() - start);
        if (start < change.offset() || start + length > change.offset() + change.length()) {
            return false;
        }
        ByteBuffer sent = ByteBuffer.allocate(CLUSTER);
        if (change.data().hasRemaining()) {
            sent.put(0, change.data(), change.data().position() + (int) (start - change.offset()), length);
        }
        boolean isOriginal = checksums.read(cluster, 1)[0] == ChecksumFile.checksum(sent, 0)
                || (!stamp.mayBeAhead() && sent.equals(found) && !Zeroes.fill(sent));
        if (isOriginal) {
            found.put(0, sent, 0, CLUSTER);
        }
        return isOriginal;
    }

    /// Repairs the damaged clusters for which a copy of the source disk provably has the original data.
    public void repair(VolumeChange copy) throws BlockException {
        for (int at = 0; at < copy.data().remaining(); at += CLUSTER) {
            long cluster = (copy.offset() + at) / CLUSTER;
            ByteBuffer found = ByteBuffer.allocate(CLUSTER);
            // A blank disk would match checksums that have been erased.
            if (!readClusters(cluster, found).isEmpty() && restore(cluster, found, copy) && !Zeroes.fill(found)) {
                found.limit((int) Math.min(CLUSTER, size() - cluster * CLUSTER));
                write(new VolumeChange(copy.volume(), cluster * CLUSTER, found.limit(), found));
            }
        }
    }

    /// Describes at least the start of a range. A hole whose checksum is not that of zeroes is reported
    /// as data, so that a copy reads it and gets the error.
    public List<Extent> extents(long offset, long length) throws BlockException {
        return checksums.checkHoles(
                data.extents(offset, length), from -> damaged.count() == 0 ? Long.MAX_VALUE : damaged.nextSet(from));
    }

    /// Applies a change to the image and its checksums.
    void write(VolumeChange change) throws BlockException {
        long offset = change.offset();
        long end = offset + change.length();
        boolean done = false;
        try (Hold _ = ranges.exclusive(offset, change.length())) {
            try {
                long wholeEnd = end == size() ? end : end / CLUSTER * CLUSTER;
                for (long at = offset, next; at < end; at = next) {
                    boolean isWhole = at % CLUSTER == 0 && at < wholeEnd;
                    next = isWhole ? wholeEnd : Math.min(end, (at / CLUSTER + 1) * CLUSTER);
                    ByteBuffer piece = change.data();
                    if (piece.hasRemaining()) {
                        piece = piece.slice(piece.position() + (int) (at - offset), (int) (next - at));
                    }
                    if (isWhole) {
                        writeClusters(at, next, piece);
                    } else {
                        writePart(at, piece.hasRemaining() ? piece : ByteBuffer.allocate((int) (next - at)));
                    }
                }
                done = true;
            } finally {
                needsSync.set(true);
                if (!done) {
                    markUnchecked(offset, change.length());
                }
            }
        }
    }

    /// Replaces whole clusters, with zeroes if `source` is empty.
    private void writeClusters(long offset, long end, ByteBuffer source) throws BlockException {
        if (source.hasRemaining()) {
            writeData(offset, source);
            checksums.write(offset / CLUSTER, ChecksumFile.checksums(source));
        } else {
            data.zero(offset, end - offset, WriteFlag.UNMAP);
            checksums.zero(offset / CLUSTER, clusterAfter(end));
        }
        damaged.clear(offset / CLUSTER, clusterAfter(end));
        drive.forget(offset / CLUSTER, clusterAfter(end));
    }

    /// Changes part of a cluster. If the rest is damaged, the cluster becomes [#LOST].
    private void writePart(long offset, ByteBuffer part) throws BlockException {
        long cluster = offset / CLUSTER;
        long start = cluster * CLUSTER;
        int length = (int) Math.min(CLUSTER, size() - start);
        ByteBuffer whole = CopyBuffers.take().limit(CLUSTER);
        try {
            if (check(cluster, whole).isEmpty()) {
                whole.limit(length).put((int) (offset - start), part, 0, part.limit());
                writeClusters(start, start + length, Zeroes.fill(whole) ? whole.limit(0) : whole);
            } else {
                writeData(start, LOST.slice(0, length));
                checksums.write(cluster, new int[] {~ChecksumFile.checksum(LOST, 0)});
            }
        } finally {
            CopyBuffers.giveBack(whole);
        }
    }

    /// Writes through a direct buffer: with any other, the file hands the request to another thread.
    private void writeData(long offset, ByteBuffer source) throws BlockException {
        if (offset + source.remaining() == size() && size() % CLUSTER != 0 && damaged.get(size() / CLUSTER)) {
            // The kernel would read the bad sector to complete a short last block.
            data.release(size() & -CLUSTER, CLUSTER);
        }
        ByteBuffer piece = CopyBuffers.take();
        try {
            for (int at = 0; at < source.remaining(); at += piece.limit()) {
                int length = Math.min(piece.capacity(), source.remaining() - at);
                piece.clear().limit(length).put(0, source, source.position() + at, length);
                if (!data.writeNow(offset + at, piece)) {
                    data.write(offset + at, piece);
                }
            }
        } finally {
            CopyBuffers.giveBack(piece);
        }
    }

    /// Computes checksums from the image. Damaged clusters keep theirs, and so stay damaged. The caller
    /// holds the range.
    private void recompute(long first, int count) throws BlockException {
        ByteBuffer buffer = CopyBuffers.take();
        try {
            BitSet bad = check(first, buffer.limit(count * CLUSTER));
            int[] sums = checksums.read(first, count);
            for (int index = 0; index < count; index++) {
                if (!bad.get(index)) {
                    sums[index] = ChecksumFile.checksum(buffer, index * CLUSTER);
                }
            }
            checksums.write(first, sums);
            needsSync.set(true);
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }

    /// Makes the image's data durable.
    public void sync() throws BlockException {
        try {
            data.sync();
        } catch (BlockException e) {
            hasSyncFailed = Flusher.isPermanent(e);
            throw e;
        }
    }

    /// Makes the checksums durable, or else records durably that they are incomplete.
    public void syncChecksums() throws BlockException {
        syncChecksums(-1);
    }

    /// Syncs the checksums for the recovery point that will follow a sealed segment, or with -1 for none.
    public void syncChecksums(long sealed) throws BlockException {
        if (unchecked.count() <= CLUSTERS_AT_SYNC_MAX) {
            computeUnchecked(() -> false);
        }
        try (Hold _ = header.exclusive(0, 1)) {
            boolean mayBeAhead = stamp.mayBeAhead() && (sealed < 0 || damaged.count() > 0);
            var fresh = new ChecksumStamp(unchecked.count() == 0, sealed < 0 ? stamp.sealed() : sealed, mayBeAhead);
            if (sealed >= 0) {
                fresh.write(checksumFile, ChecksumStamp.trailerAt(size()));
            }
            if (needsSync.getAndSet(false)) {
                try {
                    checksums.sync();
                } catch (BlockException e) {
                    needsSync.set(true);
                    throw e;
                }
            }
            if (!fresh.equals(stamp)) {
                storeHeader(fresh);
            }
        }
    }

    /// Returns the size of the unchecked ranges, holes included.
    public long uncheckedBytes() {
        return Math.min(size(), unchecked.count() * CLUSTER);
    }

    /// Computes the checksums of all unchecked ranges. Reads no holes. May run beside writes.
    void computeUnchecked(BooleanSupplier isCancelled) throws BlockException {
        long size = size();
        ExtentCursor extents = new ExtentCursor(this::extents, size);
        for (long at = unchecked.nextSet(0); at < clusterAfter(size) && !isCancelled.getAsBoolean(); ) {
            long empty = extents.zeroBytes(at * CLUSTER) / CLUSTER;
            int count = (int) Math.min(16, clusterAfter(size) - at);
            long next = at + (empty == 0 ? count : empty);
            try (Hold _ = ranges.exclusive(at * CLUSTER, (long) count * CLUSTER)) {
                if (empty == 0 && !unchecked.noneSet(at, next)) {
                    recompute(at, count);
                }
                unchecked.clear(at, next);
            }
            at = unchecked.nextSet(next);
        }
    }

    /// Reads every cluster that holds data from the drive. [#damage] has the result.
    ///
    /// @param progress receives the number of bytes passed, holes included
    void verify(LongConsumer progress, BooleanSupplier isCancelled) throws BlockException {
        long end = clusterAfter(size());
        ExtentCursor extents = new ExtentCursor(this::extents, size());
        ByteBuffer buffer = CopyBuffers.take();
        try {
            for (long at = 0; at < end && !isCancelled.getAsBoolean(); ) {
                long count = extents.zeroBytes(at * CLUSTER) / CLUSTER;
                if (count == 0) {
                    count = Math.min(end - at, CopyBuffers.BYTES / CLUSTER);
                    long first = at;
                    buffer.clear().limit((int) count * CLUSTER);
                    PageCache.bypassing(() -> readClusters(first, buffer));
                }
                at += count;
                progress.accept(count * CLUSTER);
            }
            computeUnchecked(isCancelled);
            syncChecksums();
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }
}
