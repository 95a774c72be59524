package dev.lockstep.block.copy;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Startable;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/// Tests copies whose source or target supports asynchronous requests.
class AsyncCopyTest {
    private static final int SIZE = 3 << 20;

    private final BlockDevice disk = new MemoryDevice(SIZE);

    @Test
    void all_writes_of_a_chunk_are_awaited_when_the_first_fails() throws Exception {
        write(0);
        write(8192);
        Gate target = new Gate(new Remote(new MemoryDevice(SIZE)) {
            @Override
            public void write(long at, ByteBuffer bytes, Set<WriteFlag> flags) throws BlockException {
                throw new BlockException(Kind.IO, "it broke");
            }
        });
        DeviceCopy copy = new DeviceCopy(new Gate(disk), target, SIZE, CopyOptions.DEFAULT);
        assertThrows(BlockException.class, copy::run);
        assertEquals(0, target.inFlight());
    }

    @Test
    void no_worker_waits_for_a_chunk_that_failed_to_start() throws Exception {
        write(0);
        CountDownLatch nextArrived = new CountDownLatch(1);
        Gate source = new Gate(new Remote(disk) {
            @Override
            public Pending startRead(long offset, ByteBuffer target) {
                awaitUninterruptibly(nextArrived);
                throw new OutOfMemoryError("no buffer");
            }
        });
        Sink sink = new Sink() {
            @Override
            public boolean isOrdered() {
                return true;
            }

            @Override
            public Put beginZero(long offset, long length) throws IOException {
                nextArrived.countDown();
                return Sink.super.beginZero(offset, length);
            }

            @Override
            public void write(long offset, ByteBuffer bytes) {}

            @Override
            public void zero(long offset, long length) {}
        };
        DeviceCopy copy = new DeviceCopy(source, sink, SIZE, CopyOptions.DEFAULT);
        assertTimeoutPreemptively(Duration.ofMinutes(1), () -> assertThrows(BlockException.class, copy::run));
    }

    @Test
    void data_already_read_is_written_while_the_copy_is_throttled() throws Exception {
        write(0);
        write(2 << 20);
        CountDownLatch written = new CountDownLatch(1);
        AtomicBoolean begun = new AtomicBoolean();
        CopyControl slow = new CopyControl() {
            @Override
            public boolean isHeld() {
                return written.getCount() > 0;
            }

            @Override
            public void await(int bytes) {
                if (begun.getAndSet(true)) {
                    awaitUninterruptibly(written);
                }
            }
        };
        Sink sink = new Sink() {
            @Override
            public void write(long offset, ByteBuffer bytes) {
                written.countDown();
            }

            @Override
            public void zero(long offset, long length) {}
        };
        Gate source = new Gate(new Remote(disk));
        DeviceCopy copy = new DeviceCopy(source, sink, SIZE, CopyOptions.DEFAULT, slow);
        assertTimeoutPreemptively(Duration.ofMinutes(1), copy::run);
    }

    private void write(long offset) throws BlockException {
        byte[] bytes = new byte[4096];
        Arrays.fill(bytes, (byte) 1);
        disk.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
    }

    private static void awaitUninterruptibly(CountDownLatch latch) {
        try {
            latch.await();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    /// Executes each asynchronous request only when it is awaited.
    private static class Remote extends FilterDevice implements Startable {
        Remote(BlockDevice child) {
            super(child);
        }

        @Override
        public Pending startRead(long offset, ByteBuffer target) {
            return () -> read(offset, target.duplicate());
        }

        @Override
        public Pending startWrite(long offset, ByteBuffer source, Set<WriteFlag> flags) {
            return () -> write(offset, source.duplicate(), flags);
        }

        @Override
        public Pending startZero(long offset, long length, Set<WriteFlag> flags) {
            return () -> zero(offset, length, flags);
        }

        @Override
        public Pending startFlush() {
            return this::flush;
        }
    }
}
