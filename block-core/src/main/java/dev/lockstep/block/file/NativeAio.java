package dev.lockstep.block.file;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.file.Iocb.Operation;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.function.LongConsumer;
import org.jspecify.annotations.Nullable;

/// Submits direct reads and writes with Linux native AIO while the calling virtual thread parks.
/// One reaper thread collects all completions, where [IoPool] needs a thread per request.
///
/// Its requests have `RWF_NOWAIT`, because waiting for the inode lock or the drive's queue would pin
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
        Completion<Long> result = new Completion<>();
        submit(List.of(new Transfer(operation, fd, address, length, offset, result::complete)), /* mayWait= */ false);
        return result.await();
    }

    /// A read or a write, as [#transfer] describes it.
    ///
    /// @param onEnd receives the result on any thread, and must not block
    record Transfer(Operation operation, int fd, long address, long length, long offset, LongConsumer onEnd) {}

    /// Submits several requests with one system call, which notifies the drive once.
    ///
    /// @param mayWait whether to omit `RWF_NOWAIT`
    void submit(List<Transfer> transfers, boolean mayWait) {
        List<Slot> taken = new ArrayList<>(transfers.size());
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment list = arena.allocate(JAVA_LONG, transfers.size());
            for (Transfer transfer : transfers) {
                Slot slot = idle.poll();
                if (slot == null) {
                    transfer.onEnd.accept(-1);
                } else {
                    slot.prepare(transfer, mayWait);
                    list.setAtIndex(JAVA_LONG, taken.size(), slot.request.address());
                    taken.add(slot);
                }
            }
            // The kernel stops at the first request that it rejects.
            long submitted = taken.isEmpty() ? 0 : Posix.ioSubmit(context, taken.size(), list.address());
            taken.subList((int) Math.max(0, submitted), taken.size()).forEach(it -> end(it, -1));
        }
    }

    private void end(Slot slot, long result) {
        LongConsumer onEnd = Objects.requireNonNull(slot.onEnd, "an AIO event has no matching request");
        slot.onEnd = null;
        idle.push(slot);
        onEnd.accept(result);
    }

    /// Collects completions and wakes the callers. Never returns.
    private void reap() {
        MemorySegment memory = Arena.global().allocate(EVENTS_MAX * Iocb.EVENT_BYTES, Long.BYTES);
        ByteBuffer events = memory.asByteBuffer().order(ByteOrder.nativeOrder());
        while (true) {
            int count = Posix.ioGetevents(context, EVENTS_MAX, memory.address(), 0);
            for (int event = 0; event < count * Iocb.EVENT_BYTES; event += Iocb.EVENT_BYTES) {
                end(slots[(int) events.getLong(event)], events.getLong(event + Iocb.EVENT_RESULT));
            }
        }
    }

    /// The control block of one request.
    private static final class Slot {
        private final Iocb request;
        private volatile @Nullable LongConsumer onEnd;

        Slot(int index, MemorySegment memory) {
            request = new Iocb(index, memory);
        }

        void prepare(Transfer transfer, boolean mayWait) {
            request.set(transfer.operation, transfer.fd, transfer.address, transfer.length, transfer.offset, mayWait);
            onEnd = transfer.onEnd;
        }
    }
}
