package dev.lockstep.block.file;

import dev.lockstep.block.file.Iocb.Operation;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.concurrent.ConcurrentLinkedDeque;
import org.jspecify.annotations.Nullable;

/// Submits direct reads and writes with Linux native AIO while the calling virtual thread parks.
/// One reaper thread collects all completions, where [IoPool] needs a thread per request.
///
/// Requests have `RWF_NOWAIT`, because waiting for the inode lock or the drive's queue would pin
/// the caller's carrier. The kernel rejects a request that would have to wait.
///
/// All devices share one instance. If a hung device takes all [#IN_FLIGHT_MAX] slots, the others
/// fall back to their thread pools.
final class NativeAio {
    /// By default Linux allows 65,536 requests for all processes together.
    private static final int IN_FLIGHT_MAX = 512;

    /// The maximum number of completions reaped by one call.
    private static final int EVENTS_MAX = 64;

    private static final @Nullable NativeAio SHARED = open();

    private final long context;
    private final Slot[] slots = new Slot[IN_FLIGHT_MAX];
    private final ConcurrentLinkedDeque<Slot> idle = new ConcurrentLinkedDeque<>();

    private NativeAio(long context) {
        this.context = context;
        MemorySegment memory = Arena.global().allocate(IN_FLIGHT_MAX * Iocb.BYTES, Iocb.BYTES);
        for (int index = 0; index < IN_FLIGHT_MAX; index++) {
            slots[index] = new Slot(index, memory.asSlice(index * Iocb.BYTES, Iocb.BYTES));
            idle.add(slots[index]);
        }
        Thread.ofPlatform().daemon().name("lockstep-aio").start(this::reap);
    }

    /// Returns the process's instance, or null if no AIO context or thread is available, as in some
    /// sandboxes.
    static @Nullable NativeAio shared() {
        return SHARED;
    }

    private static @Nullable NativeAio open() {
        long context = Posix.ioSetup(IN_FLIGHT_MAX);
        try {
            return context < 0 ? null : new NativeAio(context);
        } catch (OutOfMemoryError _) {
            return null;
        }
    }

    /// Reads or writes. The offset, length and address must be aligned for the file.
    ///
    /// @return the number of bytes, or a negated error number. After a short or failed transfer the
    ///     caller repeats it with a blocking call, which reports any real error.
    long transfer(Operation operation, int fd, long address, long length, long offset) {
        Slot slot = idle.poll();
        if (slot == null) {
            return -1;
        }
        Completion completion = slot.prepare(operation, fd, address, length, offset);
        long result = Posix.ioSubmit(context, 1, slot.request.list());
        if (result == 1) {
            completion.await();
            result = slot.result;
        }
        idle.push(slot);
        return result;
    }

    /// Collects completions and wakes the callers. Never returns.
    private void reap() {
        MemorySegment memory = Arena.global().allocate(EVENTS_MAX * Iocb.EVENT_BYTES, Long.BYTES);
        ByteBuffer events = memory.asByteBuffer().order(ByteOrder.nativeOrder());
        while (true) {
            int count = Posix.ioGetevents(context, EVENTS_MAX, memory.address(), 0);
            for (int event = 0; event < count * Iocb.EVENT_BYTES; event += Iocb.EVENT_BYTES) {
                Slot slot = slots[(int) events.getLong(event)];
                slot.complete(events.getLong(event + Iocb.EVENT_RESULT));
            }
        }
    }

    /// The control block and result of one request.
    private static final class Slot {
        private final Iocb request;
        private volatile @Nullable Completion completion;
        private long result;

        Slot(int index, MemorySegment memory) {
            request = new Iocb(index, memory);
        }

        Completion prepare(Operation operation, int fd, long buffer, long length, long offset) {
            request.set(operation, fd, buffer, length, offset);
            Completion fresh = new Completion();
            completion = fresh;
            return fresh;
        }

        void complete(long value) {
            Completion awaited = completion;
            if (awaited == null) {
                throw new IllegalStateException("an AIO event has no matching request");
            }
            result = value;
            awaited.complete();
        }
    }
}
