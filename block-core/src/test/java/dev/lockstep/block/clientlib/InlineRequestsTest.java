package dev.lockstep.block.clientlib;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.Flusher;
import java.lang.foreign.MemorySegment;
import java.lang.reflect.Proxy;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.FutureTask;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// Tests requests that a platform thread, such as an event loop, awaits inline from a client library that may
/// respond late, and a flush that the library fails.
class InlineRequestsTest {
    private static final int LENGTH = 4096;

    private final MemorySegment disk = MemorySegment.ofArray(new byte[2 * LENGTH]);
    private LibraryDevice device;
    private volatile boolean holdsNext;
    private volatile long flushResult;
    private volatile Runnable held = () -> {};

    @BeforeEach
    void open() throws BlockException {
        LibraryDisk library = (LibraryDisk) Proxy.newProxyInstance(
                getClass().getClassLoader(),
                new Class<?>[] {LibraryDisk.class},
                (_, method, given) -> call(method.getName(), given));
        device = LibraryDevice.open(() -> library, false, false);
        // A slow-path request lets the device detect that it is otherwise idle and the library is fast.
        await().until(() -> {
            device.write(0, block(1), WriteFlag.NONE);
            return device.readNow(0, block(0));
        });
    }

    @SuppressWarnings("restricted")
    private Object call(String name, Object @Nullable [] given) {
        if (name.equals("identity") || name.equals("description")) {
            return "test";
        }
        if (name.equals("alignment")) {
            return 1;
        }
        if (name.equals("flush") && given != null) {
            Answer.give((long) given[0], flushResult);
            return 0L;
        }
        if (name.equals("errorOf")) {
            return flushResult;
        }
        if (given == null || name.equals("close")) {
            return disk.byteSize();
        }
        MemorySegment there = disk.asSlice((long) given[1], LENGTH);
        MemorySegment here = MemorySegment.ofAddress((long) given[2]).reinterpret(LENGTH);
        Runnable request = () -> {
            var _ = name.equals("read") ? here.copyFrom(there) : there.copyFrom(here);
            Answer.give((long) given[0], LENGTH);
        };
        if (holdsNext) {
            holdsNext = false;
            held = request;
        } else {
            request.run();
        }
        return 0L;
    }

    @Test
    void a_request_answered_in_time_completes_inline() {
        ByteBuffer read = block(0);
        assertTrue(device.writeNow(LENGTH, block(2)));
        assertTrue(device.readNow(LENGTH, read));
        assertEquals(block(2), read.flip());
    }

    @Test
    void a_late_write_neither_overwrites_a_later_one_nor_blocks_other_ranges() throws Exception {
        holdsNext = true;
        assertFalse(device.writeNow(0, block(2)));
        FutureTask<Boolean> next = waiting(() -> device.write(0, block(3), WriteFlag.NONE));
        device.write(LENGTH, block(4), WriteFlag.NONE);
        held.run();
        assertTrue(next.get());
        assertEquals(block(3), disk.asSlice(0, LENGTH).asByteBuffer());
    }

    @Test
    void a_late_read_does_not_touch_the_callers_buffer_and_completes_before_close() throws Exception {
        ByteBuffer read = block(0);
        holdsNext = true;
        assertFalse(device.readNow(0, read));
        FutureTask<Boolean> closing = waiting(device::close);
        held.run();
        assertTrue(closing.get());
        assertEquals(block(0), read);
    }

    @Test
    void a_failed_flush_is_permanent_and_leaves_the_disk_readable() throws BlockException {
        flushResult = -28;
        assertThrows(BlockException.class, device::flush);
        flushResult = 0;
        assertTrue(Flusher.isPermanent(assertThrows(BlockException.class, device::flush)));
        assertEquals(List.of(Extent.of(0, LENGTH, Extent.Kind.DATA)), device.extents(0, LENGTH));
        ByteBuffer read = block(0);
        device.read(0, read);
        assertEquals(block(1), read.flip());
        assertThrows(BlockException.class, device::close);
    }

    private interface Request {
        void run() throws BlockException;
    }

    /// Starts a request on another thread and returns once that thread blocks.
    private static FutureTask<Boolean> waiting(Request request) {
        FutureTask<Boolean> task = new FutureTask<>(() -> {
            request.run();
            return true;
        });
        Thread thread = Thread.ofPlatform().start(task);
        await().until(() -> thread.getState() == Thread.State.WAITING);
        return task;
    }

    private static ByteBuffer block(int value) {
        byte[] bytes = new byte[LENGTH];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }
}
