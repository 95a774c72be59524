package dev.lockstep.block.file;

import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.file.Iocb.Operation;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.concurrent.ConcurrentLinkedDeque;

/// Runs direct reads on the event loop, for as long as [InlineWaits] allows. Passing a read to
/// another thread takes as long as a fast drive needs for it.
///
/// A read that takes longer is repeated on the blocking path. The drive may still write to the
/// first attempt's buffer, so each lane has its own buffer and is not reused until the read
/// completes.
final class InlineReads {
    private static final int BYTES_MAX = 64 << 10;

    /// The maximum number of event loops that wait concurrently.
    private static final int LANES = 8;

    /// Initialized lazily, because few programs use direct I/O.
    private static final class Lanes {
        static final ConcurrentLinkedDeque<Lane> IDLE = new ConcurrentLinkedDeque<>();

        static {
            for (int count = 0; count < LANES; count++) {
                long context = Posix.ioSetup(1);
                if (context > 0) {
                    IDLE.add(new Lane(context));
                }
            }
        }

        private Lanes() {}
    }

    private final InlineWaits waits = new InlineWaits();

    /// Fills the buffer, which need not be aligned.
    ///
    /// @return false if the caller must use the blocking path; the buffer is unchanged
    boolean read(int fd, long offset, ByteBuffer target) {
        if (target.remaining() > BYTES_MAX || Thread.currentThread().isVirtual()) {
            return false;
        }
        if (waits.mayWait() && await(fd, offset, target)) {
            return true;
        }
        waits.handsOver();
        return false;
    }

    private boolean await(int fd, long offset, ByteBuffer target) {
        Lane lane = Lanes.IDLE.poll();
        if (lane == null) {
            return false;
        }
        int length = target.remaining();
        boolean done = lane.isIdle() && lane.read(fd, offset, length) == length;
        if (done) {
            target.put(lane.bytes.slice(0, length));
            waits.inTime();
        } else if (lane.late) {
            waits.late();
        }
        Lanes.IDLE.add(lane);
        return done;
    }

    /// Records the start of a request on the blocking path.
    void begins() {
        waits.begins();
    }

    /// Records the end of a request on the blocking path.
    void ends() {
        waits.ends();
    }

    /// An AIO context and a buffer for one read at a time.
    private static final class Lane {
        private static final int EVENT = (int) Iocb.BYTES;
        private static final int TIMEOUT = EVENT + Iocb.EVENT_BYTES;
        private static final int HEAD_BYTES = TIMEOUT + 2 * Long.BYTES;

        private final long context;
        private final long head;
        private final ByteBuffer fields;
        private final Iocb request;
        private final long buffer;
        private final ByteBuffer bytes;

        /// Whether the last read timed out and is still in flight.
        private boolean late;

        Lane(long context) {
            this.context = context;
            MemorySegment memory = Arena.global().allocate(HEAD_BYTES, Iocb.BYTES);
            head = memory.address();
            fields = memory.asByteBuffer().order(ByteOrder.nativeOrder());
            request = new Iocb(0, memory.asSlice(0, Iocb.BYTES));
            // Aligned for any drive.
            MemorySegment content = Arena.global().allocate(BYTES_MAX, BYTES_MAX);
            buffer = content.address();
            bytes = content.asByteBuffer();
        }

        boolean isIdle() {
            return !late || ends(0);
        }

        /// Returns the number of bytes read, or a negative value on failure or time-out.
        long read(int fd, long offset, int length) {
            request.set(Operation.READ, fd, buffer, length, offset, /* mayWait= */ false);
            return Posix.ioSubmit(context, 1, request.list()) == 1 && ends(InlineWaits.NANOS)
                    ? fields.getLong(EVENT + Iocb.EVENT_RESULT)
                    : -1;
        }

        private boolean ends(long waitNanos) {
            fields.putLong(TIMEOUT, 0).putLong(TIMEOUT + Long.BYTES, waitNanos);
            late = Posix.ioGetevents(context, 1, head + EVENT, head + TIMEOUT) != 1;
            return !late;
        }
    }
}
