package dev.lockstep.export.vhost;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static java.lang.foreign.ValueLayout.JAVA_INT_UNALIGNED;
import static java.lang.foreign.ValueLayout.JAVA_LONG_UNALIGNED;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.export.LoopCalls;
import dev.lockstep.export.RequestFailures;
import dev.lockstep.export.TransferBuffers;
import dev.lockstep.export.vhost.DiskSession.Lease;
import dev.lockstep.export.vhost.SplitRing.Chain;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.Objects;
import java.util.Set;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// One virtio-blk request. The queue's loop calls [#advance] until the request is complete; in between,
/// [#runBlockingStep] runs outside it. Data moves in steps of at most 1 MiB, so a request may have any size.
final class BlockRequest {
    private static final int HEADER_BYTES = 16;

    /// The size of `struct virtio_blk_discard_write_zeroes`.
    private static final int RANGE_BYTES = 16;

    private static final int SERIAL_BYTES = 20;

    private static final int T_IN = 0;
    private static final int T_OUT = 1;
    private static final int T_FLUSH = 4;
    private static final int T_GET_ID = 8;
    private static final int T_DISCARD = 11;
    private static final int T_WRITE_ZEROES = 13;
    private static final int F_UNMAP = 1;

    private static final byte PENDING = -1;
    private static final byte S_OK = 0;
    private static final byte S_IOERR = 1;
    private static final byte S_UNSUPP = 2;

    /// A smaller transfer is copied, which costs no more than examining the graph.
    private static final int UNCOPIED_BYTES_MIN = 16 << 10;

    /// A smaller read takes less time than passing it to another thread.
    private static final int PARALLEL_BYTES_MIN = 256 << 10;

    /// What the requests of a queue share.
    ///
    /// @param writeThrough whether the guest cannot flush, so that each write must be durable
    /// @param scratch the buffer for requests that run on the queue's thread
    record Context(GuestDisk disk, DeviceOptions options, boolean writeThrough, ByteBuffer scratch) {}

    private final Context context;
    private final LoopCalls calls;
    private final Chain chain;
    private final long beginNanos = System.nanoTime();

    private final int type;
    private long offset;
    private long length;
    private boolean mayUnmap;
    private byte status = PENDING;

    /// The number of bytes that the guest receives before the status.
    private long replyBytes;

    /// The lease of the current attempt; null while the request waits for one.
    private @Nullable Lease lease;

    /// The number of bytes that the current attempt has transferred.
    private long done;

    /// Whether the current attempt has finished its last step.
    private boolean executed;

    /// The data of the blocking step.
    private @Nullable ByteBuffer buffer;

    /// The guest memory that the blocking step fills from the page cache. The step resets it if the data is not cached.
    private @Nullable MemorySegment parallelTarget;

    /// Whether the data was found not to be cached.
    private boolean uncached;

    /// Whether the last call of the fast path has received guest memory.
    private boolean isUncopied;

    /// A call of the fast path that hangs, and that the blocking step must await.
    private @Nullable BooleanSupplier lateCall;

    private @Nullable BlockException failure;

    /// Fails unless a chain has space for the header and the status.
    static void checkFraming(Chain chain) throws ProtocolViolation {
        if (chain.readable().size() < HEADER_BYTES || chain.writable().size() < 1) {
            throw new ProtocolViolation("a request lacks its header or its status byte");
        }
    }

    /// Parses a request, and answers it if it does not reach the disk.
    BlockRequest(Context context, LoopCalls calls, Chain chain) throws ProtocolViolation {
        this.calls = calls;
        this.context = context;
        this.chain = chain;
        MemorySegment header = MemorySegment.ofArray(new byte[HEADER_BYTES]);
        chain.readable().read(0, header);
        type = header.get(JAVA_INT_UNALIGNED, 0);
        long sector = header.get(JAVA_LONG_UNALIGNED, 8);
        switch (type) {
            case T_IN -> setRange(sector, chain.writable().size() - 1);
            case T_OUT -> setRange(sector, chain.readable().size() - HEADER_BYTES);
            case T_DISCARD, T_WRITE_ZEROES -> parseRange();
            case T_FLUSH -> {}
            case T_GET_ID -> answerSerial();
            default -> status = S_UNSUPP;
        }
    }

    private void parseRange() throws ProtocolViolation {
        if (chain.readable().size() != HEADER_BYTES + RANGE_BYTES) {
            refuse(S_UNSUPP);
            return;
        }
        MemorySegment range = MemorySegment.ofArray(new byte[RANGE_BYTES]);
        chain.readable().read(HEADER_BYTES, range);
        long sectors = Integer.toUnsignedLong(range.get(JAVA_INT_UNALIGNED, 8));
        int flags = range.get(JAVA_INT_UNALIGNED, 12);
        mayUnmap = flags == F_UNMAP && type == T_WRITE_ZEROES;
        if (flags != 0 && !mayUnmap) {
            refuse(S_UNSUPP);
        } else if (sectors > DeviceOptions.RANGE_SECTORS_MAX) {
            refuse(S_IOERR);
        } else {
            setRange(range.get(JAVA_LONG_UNALIGNED, 0), sectors * SECTOR_BYTES);
        }
    }

    private void setRange(long sector, long bytes) {
        long diskBytes = context.disk.export().root().size();
        offset = sector * SECTOR_BYTES;
        length = bytes;
        if (sector < 0
                || sector > diskBytes / SECTOR_BYTES
                || bytes > diskBytes - offset
                || ((offset | bytes) & (context.options.blockBytes() - 1)) != 0) {
            refuse(S_IOERR);
        } else if (bytes == 0) {
            status = S_OK;
        }
    }

    private void refuse(byte error) {
        status = error;
        statistics().refused(operation());
    }

    private void answerSerial() throws ProtocolViolation {
        replyBytes = Math.min(SERIAL_BYTES, chain.writable().size() - 1);
        byte[] serial = Arrays.copyOf(context.options.serial().getBytes(StandardCharsets.UTF_8), (int) replyBytes);
        chain.writable().write(0, MemorySegment.ofArray(serial));
        status = S_OK;
    }

    /// Returns the number of bytes that the request covers.
    long length() {
        return length;
    }

    boolean isRead() {
        return type == T_IN;
    }

    /// Returns the memory that the blocking step holds, in bytes.
    int heldBytes() {
        return buffer == null ? 0 : buffer.capacity();
    }

    /// Continues as far as possible without blocking.
    ///
    /// @param busy whether the queue has other requests, so that a large read should use another core
    /// @return true if the request is complete; false if [#runBlockingStep] must follow
    boolean advance(boolean busy) throws ProtocolViolation {
        while (status == PENDING) {
            Lease current = context.disk.leaseNow();
            if (lease != null && !lease.equals(current)) {
                restart();
            } else if (failure != null) {
                RequestFailures.record(
                        context.disk.export(), operation(), offset, length, System.nanoTime() - beginNanos, failure);
                status = S_IOERR;
            } else if (current == null) {
                return false;
            } else if (executed) {
                acknowledge(current);
            } else {
                lease = current;
                if (type == T_FLUSH && context.disk.flushNow(current)) {
                    executed = true;
                } else if ((type != T_IN && type != T_OUT) || !transfer(current, busy)) {
                    return false;
                }
            }
        }
        return true;
    }

    private void restart() {
        releaseBuffer();
        parallelTarget = null;
        lease = null;
        failure = null;
        done = 0;
        executed = false;
    }

    private void acknowledge(Lease current) {
        boolean needsFlush = (type == T_OUT || type == T_WRITE_ZEROES) && !context.writeThrough;
        if (needsFlush && !context.disk.recordWrite(current)) {
            restart();
            return;
        }
        statistics().done(operation(), 1, length, System.nanoTime() - beginNanos);
        replyBytes = type == T_IN ? length : 0;
        status = S_OK;
    }

    /// Takes the result of a blocking step, or transfers the next part. Returns false if that part must block.
    private boolean transfer(Lease current, boolean busy) throws ProtocolViolation {
        int bytes;
        if (parallelTarget != null) {
            chain.writable().markDirty(done, parallelTarget);
            bytes = (int) parallelTarget.byteSize();
            parallelTarget = null;
        } else if (buffer != null) {
            bytes = buffer.limit();
            if (type == T_IN) {
                chain.writable().write(done, MemorySegment.ofBuffer(buffer.rewind()));
            }
            releaseBuffer();
        } else {
            int stepBytes = (int) Math.min(length - done, TransferBuffers.BYTES_MAX);
            if (type == T_IN && busy && !uncached && stepBytes >= PARALLEL_BYTES_MIN) {
                parallelTarget = uncopied(current, stepBytes);
                if (parallelTarget != null) {
                    return false;
                }
            }
            bytes = Math.min(stepBytes, context.scratch.capacity());
            if (calls.isHung() || !transferNow(current, bytes)) {
                prepareBuffer(stepBytes);
                return false;
            }
        }
        done += bytes;
        executed = done == length;
        return true;
    }

    private void prepareBuffer(int bytes) throws ProtocolViolation {
        ByteBuffer taken = TransferBuffers.take(bytes);
        if (type == T_OUT) {
            chain.readable().read(HEADER_BYTES + done, MemorySegment.ofBuffer(taken));
        }
        buffer = taken;
    }

    /// Prepares the blocking step for the part in which [#advance] hangs. Only a read into the scratch buffer can be
    /// repeated before that call has returned.
    void takeOver(BooleanSupplier call) throws ProtocolViolation {
        lateCall = type == T_OUT || isUncopied ? call : null;
        prepareBuffer((int) Math.min(length - done, context.scratch.capacity()));
    }

    /// Returns the guest memory of the next part if the disk may use it directly; otherwise null.
    private @Nullable MemorySegment uncopied(Lease current, int bytes) {
        if (bytes < UNCOPIED_BYTES_MIN || !current.isPlainFile()) {
            return null;
        }
        return type == T_IN
                ? chain.writable().contiguous(done, bytes)
                : chain.readable().contiguous(HEADER_BYTES + done, bytes);
    }

    private boolean transferNow(Lease current, int bytes) throws ProtocolViolation {
        ByteBuffer scratch = context.scratch.clear().limit(bytes);
        MemorySegment copy = MemorySegment.ofBuffer(scratch);
        MemorySegment direct = uncopied(current, bytes);
        isUncopied = direct != null;
        long at = offset + done;
        try {
            if (type == T_OUT) {
                if (context.writeThrough) {
                    return false;
                }
                if (direct != null) {
                    // If a filter was inserted meanwhile, the write is repeated from a copy.
                    return calls.run(() -> current.gate().writeNow(at, direct.asByteBuffer()) && current.isPlainFile());
                }
                chain.readable().read(HEADER_BYTES + done, copy);
                return calls.run(() -> current.gate().writeNow(at, scratch));
            }
            if (!calls.run(() -> current.gate().readNow(at, direct == null ? scratch : direct.asByteBuffer()))) {
                return false;
            }
            if (direct == null) {
                chain.writable().write(done, copy);
            } else {
                chain.writable().markDirty(done, direct);
            }
            return true;
        } catch (BlockException e) {
            failure = e;
            return true;
        }
    }

    /// Runs the step that [#advance] could not. Only the kernel touches the guest's buffers meanwhile.
    void runBlockingStep() {
        RequestStatistics statistics = statistics();
        statistics.addPending(operation(), 1);
        try {
            if (lease == null) {
                Lease _ = context.disk.awaitLease();
            } else if (parallelTarget != null) {
                uncached = !lease.isPlainFile() || !lease.gate().readNow(offset + done, parallelTarget.asByteBuffer());
                parallelTarget = uncached ? null : parallelTarget;
            } else if (lateCall == null || !lateCall.getAsBoolean() || type == T_IN) {
                execute(lease);
            }
        } catch (BlockException e) {
            failure = e;
        } catch (RuntimeException | Error e) {
            failure = new BlockException(BlockException.Kind.IO, "a vhost-user-blk request failed: " + e, e);
        }
        lateCall = null;
        statistics.addPending(operation(), -1);
    }

    private void execute(Lease current) throws BlockException {
        Gate gate = current.gate();
        Set<WriteFlag> flags = EnumSet.noneOf(WriteFlag.class);
        if (context.writeThrough) {
            flags.add(WriteFlag.FUA);
        }
        if (mayUnmap) {
            flags.add(WriteFlag.MAY_UNMAP);
        }
        switch (type) {
            case T_IN -> gate.read(offset + done, Objects.requireNonNull(buffer));
            case T_OUT -> gate.write(offset + done, Objects.requireNonNull(buffer), flags);
            case T_WRITE_ZEROES -> gate.zero(offset, length, flags);
            case T_DISCARD -> gate.discard(offset, length);
            default -> context.disk.flush(current);
        }
        executed = buffer == null;
    }

    /// Writes the status of a complete request, and passes the request back to the guest.
    void publish(SplitRing ring) throws ProtocolViolation {
        chain.writable().write(chain.writable().size() - 1, MemorySegment.ofArray(new byte[] {status}));
        ring.setNeedsLedger(context.disk.needsLedger());
        ring.complete(chain.head(), replyBytes + 1);
    }

    /// Keeps the guest's buffers mapped until [#release], because the queue can pause during a blocking step.
    void retainMemory() {
        chain.readable().setRetained(true);
        chain.writable().setRetained(true);
    }

    /// Releases the memory of a request that was published or abandoned. Idempotent.
    void release() {
        releaseBuffer();
        chain.readable().setRetained(false);
        chain.writable().setRetained(false);
    }

    private void releaseBuffer() {
        if (buffer != null) {
            TransferBuffers.giveBack(buffer);
            buffer = null;
        }
    }

    private RequestStatistics statistics() {
        return context.disk.export().statistics();
    }

    private Operation operation() {
        return switch (type) {
            case T_IN -> Operation.READ;
            case T_DISCARD -> Operation.UNMAP;
            case T_FLUSH -> Operation.FLUSH;
            default -> Operation.WRITE;
        };
    }
}
