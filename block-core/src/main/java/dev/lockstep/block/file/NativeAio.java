package dev.lockstep.block.file;

import dev.lockstep.block.file.Iocb.Operation;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.concurrent.ConcurrentLinkedDeque;
import org.jspecify.annotations.Nullable;

/// Hands reads and writes past the page cache to the kernel (`io_submit`) while the virtual thread
/// that asked parks. One thread, the reaper, awaits them all, and under load wakes many callers at
/// a time; in [IoPool] each request would have a thread of its own wait for it.
///
/// The kernel is told not to wait, neither for a lock of the file nor for room in the drive's
/// queue, since that would hold the caller's carrier. What it cannot begin so, it declines.
///
/// All devices share one instance. If one that hangs takes all [#IN_FLIGHT_MAX] slots, the others
/// are declined and have their pools.
final class NativeAio {
    /// Of the 65,536 that Linux allows all processes together by default.
    private static final int IN_FLIGHT_MAX = 512;

    /// How many are reaped at a time.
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

    /// The instance of this process; null if the kernel gives none, as in some sandboxes, or no
    /// thread.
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

    /// Reads or writes. Offset, length and address fit the file's alignment.
    ///
    /// @return how many bytes, or minus an error number. If that is not all of them, the blocking
    ///     call has to show whether something is wrong.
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

    /// Wakes callers, as long as the process lives.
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

    /// A request's place.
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
