package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.ReentrantLock;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The checksums of the writes to one disk that this host has acknowledged and no flush has covered yet.
///
/// A primary that has crashed cannot know whether it has lost such writes. This host then reads them back before
/// its next request. Writes that cannot be verified count as lost: those beyond [#PIECES_MAX], and those that
/// overlap differently sized parts of a block. The next flush ends that condition.
///
/// Routes are identified by their number in the [Volume], which increases. All methods are thread-safe. The
/// caller has at most one write to a range outstanding.
final class UnflushedWrites {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    static final String LOST = "the primary has crashed or its disk has failed, and writes that were acknowledged"
            + " but not flushed are missing or cannot be verified; restart the guest, whose caches do not match the disk";

    static final int BLOCK_BYTES = 4096;

    /// 512 MiB of data in about 12 MiB of memory.
    static final int PIECES_MAX = 1 << 17;

    private static final int READ_BYTES_MAX = 1 << 20;
    private static final ByteBuffer ZEROES = ByteBuffer.allocate(BLOCK_BYTES);

    /// A write, or a request that zeroes.
    ///
    /// @param data null for zeroes
    /// @param durable whether it needs no flush
    record Write(long offset, long length, @Nullable ByteBuffer data, boolean durable) {
        private long pieceCount() {
            return length == 0 ? 0 : (offset + length - 1) / BLOCK_BYTES - offset / BLOCK_BYTES + 1;
        }

        private long pieceOffset(int index) {
            return Math.clamp((offset / BLOCK_BYTES + index) * BLOCK_BYTES, offset, offset + length);
        }

        private int pieceLength(int index) {
            return (int) (pieceOffset(index + 1) - pieceOffset(index));
        }

        private int[] checksums() {
            int[] checksums = new int[(int) pieceCount()];
            for (int index = 0; index < checksums.length; index++) {
                checksums[index] = data == null
                        ? checksum(ZEROES, 0, pieceLength(index))
                        : checksum(data, data.position() + (int) (pieceOffset(index) - offset), pieceLength(index));
            }
            return checksums;
        }
    }

    /// The part of a write within one block.
    ///
    /// @param pending the checksum of a later write that has been sent and may have been executed
    private record Piece(long offset, int length, int checksum, int pending, long sequence) {
        long end() {
            return offset + length;
        }
    }

    private final String disk;

    /// Lets one thread at a time read back.
    private final Semaphore verifying = new Semaphore(1);

    /// Guards: all fields below. It is never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    /// By offset; they do not overlap.
    private final TreeMap<Long, Piece> pieces = new TreeMap<>();

    /// Counts the acknowledged writes.
    private long sequence;

    /// The sequence number of the last unflushed write that cannot be verified, or 0.
    private volatile long unverifiable;

    /// The sequence number at which the last flush began.
    private volatile long flushBegan;

    /// The last route to a primary that may have lost writes.
    private long lastSuspect;

    /// The first such route since the writes were last verified, or 0.
    private volatile long firstSuspect;

    /// The last route that was found to lack writes, or 0.
    private volatile long lostAt;

    /// @param disk the disk's name, for the log
    UnflushedWrites(String disk) {
        this.disk = disk;
    }

    private static int checksum(ByteBuffer bytes, int position, int length) {
        CRC32C crc = new CRC32C();
        crc.update(bytes.slice(position, length));
        return (int) crc.getValue();
    }

    /// Whether checksums are useless, because the flush that covers an unverifiable write will cover all writes so far.
    private boolean isSuspended() {
        return unverifiable > flushBegan;
    }

    /// Notes a write that is about to be sent, and returns the checksums for [#complete]; null if it has none.
    int @Nullable [] begin(Write write) {
        int[] checksums = isSuspended() || write.pieceCount() > PIECES_MAX ? null : write.checksums();
        lock.lock();
        try {
            if (!pieces.isEmpty() && (checksums == null || !markPending(write, checksums))) {
                markUnverifiable();
            }
            return checksums;
        } finally {
            lock.unlock();
        }
    }

    /// Lets the pieces that a write replaces have either content. Returns false if it overlaps one with other bounds.
    private boolean markPending(Write write, int[] checksums) {
        for (int index = 0; index < checksums.length; index++) {
            long offset = write.pieceOffset(index);
            int length = write.pieceLength(index);
            Map.Entry<Long, Piece> last = pieces.lowerEntry(offset + length);
            if (last != null && last.getValue().end() > offset) {
                Piece old = last.getValue();
                if (old.offset() != offset || old.length() != length) {
                    return false;
                }
                pieces.put(offset, new Piece(offset, length, old.checksum(), checksums[index], old.sequence()));
            }
        }
        return true;
    }

    private void markUnverifiable() {
        pieces.clear();
        unverifiable = ++sequence;
    }

    /// Records a write that has succeeded on a route.
    ///
    /// @return false if it must be sent again, because a primary may have lost it since
    boolean complete(Write write, int @Nullable [] checksums, long route) {
        lock.lock();
        try {
            if (route < lastSuspect) {
                return false;
            }
            if (write.durable()) {
                pieces.subMap(write.offset(), write.offset() + write.length()).clear();
            } else if (checksums == null || isSuspended() || pieces.size() + checksums.length > PIECES_MAX) {
                markUnverifiable();
            } else {
                sequence++;
                for (int index = 0; index < checksums.length; index++) {
                    long offset = write.pieceOffset(index);
                    int checksum = checksums[index];
                    pieces.put(offset, new Piece(offset, write.pieceLength(index), checksum, checksum, sequence));
                }
            }
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Flushes on a route, and forgets the writes that this covers.
    ///
    /// @return false if the flush must be sent again, because a primary may have lost writes since it began
    boolean flush(BlockDevice device, long route) throws BlockException {
        long covered;
        lock.lock();
        try {
            covered = sequence;
            flushBegan = covered;
        } finally {
            lock.unlock();
        }
        device.flush();
        lock.lock();
        try {
            if (route < lastSuspect) {
                return false;
            }
            pieces.values().removeIf(piece -> piece.sequence() <= covered);
            if (unverifiable <= covered) {
                unverifiable = 0;
            }
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Notes that a route, and all later ones, may lack the writes so far.
    void suspect(long route) {
        lock.lock();
        try {
            lastSuspect = route;
            if (firstSuspect == 0) {
                firstSuspect = route;
            }
        } finally {
            lock.unlock();
        }
    }

    /// Whether [#verify] must precede the next request.
    boolean needsVerification() {
        return firstSuspect != 0;
    }

    /// Whether writes have been lost since a route was in use.
    boolean areLostSince(long route) {
        return route < lostAt;
    }

    /// Reads the writes back on a route, unless another thread has done so or the route is outdated.
    void verify(BlockDevice device, long route) throws BlockException {
        verifying.acquireUninterruptibly();
        try {
            List<Piece> expected;
            boolean verifiable;
            lock.lock();
            try {
                if (firstSuspect == 0 || route < lastSuspect) {
                    return;
                }
                expected = List.copyOf(pieces.values());
                verifiable = unverifiable == 0;
            } finally {
                lock.unlock();
            }
            conclude(verifiable && arePresent(device, expected), route);
        } finally {
            verifying.release();
        }
    }

    private void conclude(boolean present, long route) {
        lock.lock();
        try {
            if (route < lastSuspect) {
                return;
            }
            if (!present) {
                lostAt = firstSuspect;
                pieces.clear();
                unverifiable = 0;
            }
            firstSuspect = 0;
        } finally {
            lock.unlock();
        }
        if (!present) {
            LOG.warn("volume {}: all requests on earlier connections fail: {}", disk, LOST);
        }
    }

    /// Compares pieces with the disk. Adjacent ones are read together.
    private static boolean arePresent(BlockDevice device, List<Piece> expected) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(expected.isEmpty() ? 0 : READ_BYTES_MAX);
        for (int first = 0, end = 0; first < expected.size(); first = end) {
            long offset = expected.get(first).offset();
            int length = 0;
            while (end < expected.size()
                    && expected.get(end).offset() == offset + length
                    && length + expected.get(end).length() <= READ_BYTES_MAX) {
                length += expected.get(end++).length();
            }
            device.read(offset, bytes.slice(0, length));
            for (Piece piece : expected.subList(first, end)) {
                int found = checksum(bytes, (int) (piece.offset() - offset), piece.length());
                if (found != piece.checksum() && found != piece.pending()) {
                    return false;
                }
            }
        }
        return true;
    }
}
