package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.Digests;
import dev.lockstep.nbd.client.Pieces.Piece;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The checksums of the writes to one remote disk that were acknowledged and that no flush has covered yet.
///
/// A server that has crashed cannot know whether it has lost such writes, so its client reads them back. Some
/// writes cannot be verified: those beyond [#PIECES_MAX], and those that overlap differently sized parts of a
/// block. The next flush ends that condition.
///
/// A *route* is a way to the disk, such as a connection; the caller numbers them in ascending order from 0. All
/// methods are thread-safe. The caller has at most one write to a range outstanding.
public final class UnflushedWrites {
    /// What is assumed of writes that cannot be verified.
    public enum Unverifiable {
        PRESENT,
        LOST
    }

    /// Reads from the disk.
    @FunctionalInterface
    public interface Reader {
        void read(long offset, ByteBuffer target) throws BlockException;
    }

    static final int BLOCK_BYTES = 4096;

    /// A piece takes about 128 bytes of heap. On a large host the limit covers 512 MiB of data.
    static final int PIECES_MAX = (int) (Budgets.UNFLUSHED_WRITES / 128);

    private static final int READ_BYTES_MAX = 1 << 20;
    private static final ByteBuffer ZEROES = ByteBuffer.allocate(BLOCK_BYTES);

    /// A write, or a request that zeroes.
    ///
    /// @param data null for zeroes
    /// @param durable whether it needs no flush
    public record Write(long offset, long length, @Nullable ByteBuffer data, boolean durable) {
        private long pieceCount() {
            return length == 0 ? 0 : (offset + length - 1) / BLOCK_BYTES - offset / BLOCK_BYTES + 1;
        }

        boolean isTooLong() {
            return pieceCount() > PIECES_MAX;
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

    private final Unverifiable assumption;

    /// Lets one thread at a time read back.
    private final Semaphore verifying = new Semaphore(1);

    /// Guards: all fields below. It is never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    /// They do not overlap.
    private final Pieces pieces = new Pieces();

    /// Counts the acknowledged writes.
    private long sequence;

    /// The sequence number of the last unflushed write that cannot be verified, or 0.
    private volatile long unverifiable;

    /// The sequence number at which the last flush began.
    private volatile long flushBegan;

    /// The last route that may lack writes.
    private long lastSuspect;

    /// The first such route since the writes were last verified, or 0.
    private volatile long firstSuspect;

    /// The last route that was found to lack writes, or 0.
    private volatile long lostAt;

    public UnflushedWrites(Unverifiable assumption) {
        this.assumption = assumption;
    }

    private static int checksum(ByteBuffer bytes, int position, int length) {
        return Digests.crc32c(bytes.slice(position, length));
    }

    /// Whether checksums are useless, because the flush that covers an unverifiable write will cover all writes so far.
    private boolean isSuspended() {
        return unverifiable > flushBegan;
    }

    /// Notes a write that is about to be sent, and returns the checksums for [#complete]; null if it has none.
    public int @Nullable [] begin(Write write) {
        int[] checksums = isSuspended() || write.isTooLong() ? null : write.checksums();
        lock.lock();
        try {
            if (pieces.size() > 0 && (checksums == null || !markPending(write, checksums))) {
                markUnverifiable();
            }
            return checksums;
        } finally {
            lock.unlock();
        }
    }

    /// Whether a write would be unverifiable without a flush before it, because it overlaps a piece with other bounds.
    public boolean needsFlushBefore(Write write) {
        lock.lock();
        try {
            return pieces.size() > 0 && !markPending(write, null);
        } finally {
            lock.unlock();
        }
    }

    /// Whether a write would leave all writes verifiable. Half of the pieces are left for other writes in flight.
    public boolean hasRoomFor(Write write) {
        lock.lock();
        try {
            return pieces.size() + write.pieceCount() <= PIECES_MAX / 2 && !needsFlushBefore(write);
        } finally {
            lock.unlock();
        }
    }

    /// Lets the pieces that a write replaces have either content. Returns false if it overlaps one with other bounds.
    ///
    /// @param checksums null to compare only the bounds
    private boolean markPending(Write write, int @Nullable [] checksums) {
        for (int index = 0; index < write.pieceCount(); index++) {
            long offset = write.pieceOffset(index);
            int length = write.pieceLength(index);
            Piece old = pieces.find(offset, length);
            if (old != null) {
                if (old.offset() != offset || old.length() != length) {
                    return false;
                }
                if (checksums != null) {
                    pieces.put(new Piece(offset, length, old.checksum(), checksums[index], old.sequence()));
                }
            }
        }
        return true;
    }

    private void markUnverifiable() {
        pieces.clear();
        unverifiable = ++sequence;
    }

    /// Stops verifying the pieces that overlap a range, whose content has become undefined.
    void forget(long offset, long length) {
        lock.lock();
        try {
            pieces.remove(offset, length, piece -> piece.offset() < offset + length && piece.end() > offset);
        } finally {
            lock.unlock();
        }
    }

    /// Whether a piece has bytes on both sides of an offset.
    boolean isInsidePiece(long offset) {
        lock.lock();
        try {
            Piece piece = pieces.find(offset, 1);
            return piece != null && piece.offset() < offset;
        } finally {
            lock.unlock();
        }
    }

    /// Records a write that has succeeded on a route.
    ///
    /// @return false if it must be sent again, because it may have been lost since
    public boolean complete(Write write, int @Nullable [] checksums, long route) {
        lock.lock();
        try {
            if (route < lastSuspect) {
                return false;
            }
            if (write.durable()) {
                long end = write.offset() + write.length();
                pieces.remove(write.offset(), write.length(), it -> it.offset() >= write.offset() && it.offset() < end);
            } else if (checksums == null || isSuspended() || pieces.size() + checksums.length > PIECES_MAX) {
                markUnverifiable();
            } else {
                sequence++;
                for (int index = 0; index < checksums.length; index++) {
                    long offset = write.pieceOffset(index);
                    int checksum = checksums[index];
                    pieces.put(new Piece(offset, write.pieceLength(index), checksum, checksum, sequence));
                }
            }
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Calls [#complete] unless that would make writes unverifiable, and returns whether the write has been recorded.
    ///
    /// @param isAlone whether no overlapping write has been in flight. No flush begins between it and the record
    boolean completeIfVerifiable(Write write, int @Nullable [] checksums, long route, BooleanSupplier isAlone) {
        lock.lock();
        try {
            boolean fits = checksums != null && pieces.size() + checksums.length <= PIECES_MAX;
            return (write.durable() || (fits && isAlone.getAsBoolean())) && complete(write, checksums, route);
        } finally {
            lock.unlock();
        }
    }

    /// Whether a write cannot be verified until the next flush.
    public boolean hasUnverifiableWrites() {
        return unverifiable != 0;
    }

    /// Whether every acknowledged write is durable.
    public boolean isEmpty() {
        lock.lock();
        try {
            return pieces.size() == 0 && unverifiable == 0;
        } finally {
            lock.unlock();
        }
    }

    /// Notes a flush that is about to be sent, and returns what it covers, for [#completeFlush].
    public long beginFlush() {
        lock.lock();
        try {
            flushBegan = sequence;
            return sequence;
        } finally {
            lock.unlock();
        }
    }

    /// Forgets the writes that a successful flush on a route has covered.
    ///
    /// @return false if the flush must be sent again, because writes may have been lost since it began
    public boolean completeFlush(long covered, long route) {
        lock.lock();
        try {
            if (route < lastSuspect) {
                return false;
            }
            pieces.remove(0, Long.MAX_VALUE, piece -> piece.sequence() <= covered);
            if (unverifiable <= covered) {
                unverifiable = 0;
            }
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Notes that a route, and all later ones, may lack the writes so far.
    public void suspect(long route) {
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
    public boolean needsVerification() {
        return firstSuspect != 0;
    }

    /// Whether writes have been lost since a route was in use.
    public boolean areLostSince(long route) {
        return route < lostAt;
    }

    /// Reads the writes back on a route, unless another thread has done so or the route is outdated.
    ///
    /// @return false if this call has found a loss
    public boolean verify(Reader reader, long route) throws BlockException {
        verifying.acquireUninterruptibly();
        try {
            List<Piece> expected;
            lock.lock();
            try {
                if (firstSuspect == 0 || route < lastSuspect) {
                    return true;
                }
                expected = pieces.sorted();
            } finally {
                lock.unlock();
            }
            return conclude(arePresent(reader, expected), route);
        } finally {
            verifying.release();
        }
    }

    /// Ends the verification on a route, unless it has ended or the route is outdated.
    ///
    /// @param present whether the writes that can be verified are present
    /// @return false if this call has recorded a loss
    public boolean conclude(boolean present, long route) {
        lock.lock();
        try {
            if (firstSuspect == 0 || route < lastSuspect) {
                return true;
            }
            boolean lost = !present || (unverifiable != 0 && assumption == Unverifiable.LOST);
            if (lost) {
                lostAt = firstSuspect;
                pieces.clear();
                unverifiable = 0;
            }
            firstSuspect = 0;
            return !lost;
        } finally {
            lock.unlock();
        }
    }

    /// Compares pieces with the disk. Adjacent ones are read together.
    private boolean arePresent(Reader reader, List<Piece> expected) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(expected.isEmpty() ? 0 : READ_BYTES_MAX);
        for (int first = 0, end = 0; first < expected.size(); first = end) {
            long offset = expected.get(first).offset();
            int length = 0;
            while (end < expected.size()
                    && expected.get(end).offset() == offset + length
                    && length + expected.get(end).length() <= READ_BYTES_MAX) {
                length += expected.get(end++).length();
            }
            reader.read(offset, bytes.slice(0, length));
            for (Piece piece : expected.subList(first, end)) {
                int found = checksum(bytes, (int) (piece.offset() - offset), piece.length());
                if (found != piece.checksum() && !mayBeOverwritten(piece, found)) {
                    return false;
                }
            }
        }
        return true;
    }

    /// Whether a later write explains the checksum that was found for a piece.
    private boolean mayBeOverwritten(Piece piece, int found) {
        lock.lock();
        try {
            Piece current = pieces.find(piece.offset(), 1);
            return current == null || current.sequence() != piece.sequence() || current.pending() == found;
        } finally {
            lock.unlock();
        }
    }
}
