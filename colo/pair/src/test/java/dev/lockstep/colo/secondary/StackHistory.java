package dev.lockstep.colo.secondary;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;

/// Runs concurrent writers on a secondary's device stack and tracks the data that its guest and its primary must
/// see. Each writer owns blocks smaller than a cluster, so it can predict their contents while the rest of the
/// cluster changes.
final class StackHistory implements SecondaryStack.Listener {
    static final int SIZE = 40 * Layers.CLUSTER_BYTES + 512;
    private static final int BLOCK = 4096;
    private static final int WRITERS = 3;

    /// From this offset on, long runs of blocks belong to one writer of each kind.
    private static final int WIDE_FROM = 24 * Layers.CLUSTER_BYTES;

    final SecondaryStack stack;
    final byte[] guestSees = new byte[SIZE];
    final byte[] primarySees = new byte[SIZE];
    final AtomicBoolean guestWrote = new AtomicBoolean();
    final AtomicBoolean targetFailed = new AtomicBoolean();
    final AtomicBoolean filling = new AtomicBoolean();
    private final long seed;
    private long epoch;
    private volatile Gate target;

    StackHistory(BlockDevice disk, BufferStore stores, long limit, long seed) throws BlockException {
        this(disk, BufferSource.of(stores), limit, seed);
    }

    StackHistory(BlockDevice disk, BufferSource buffers, long limit, long seed) throws BlockException {
        this.seed = seed;
        stack = new SecondaryStack(new Gate(disk), new GuestGate(disk), buffers, limit, this, it -> it);
        target = join();
    }

    @Override
    public void guestWrites() {
        guestWrote.set(true);
    }

    @Override
    public void targetFailed(BlockException cause) {
        targetFailed.set(true);
    }

    @Override
    public void buffersFilling(long bufferedBytes, long limitBytes) {
        filling.set(true);
    }

    Gate target() {
        return target;
    }

    /// Performs the state machine's steps for a session that needs no resync.
    Gate join() throws BlockException {
        stack.fence(stack.closeTarget("a new session"));
        stack.guest().hold();
        drain();
        stack.swapBuffers();
        Gate edge = stack.openTarget(true);
        stack.resume();
        target = edge;
        return edge;
    }

    /// Drains as the state machine does before it stores the next epoch.
    private void drain() throws BlockException {
        epoch++;
        stack.drain(Optional.of(record().identity()));
    }

    /// Returns the record that the state machine would store for the current checkpoint.
    DurableRecord record() {
        Identity identity = Identity.first(new Nonce(7, 7)).at(epoch);
        return new DurableRecord(Standing.FOLLOWING, identity, true, false);
    }

    void checkpoint() throws BlockException {
        stack.guest().hold();
        drain();
        stack.swapBuffers();
        stack.resume();
        System.arraycopy(primarySees, 0, guestSees, 0, SIZE);
    }

    /// Lets the guest and the primary write concurrently and read their writes back.
    void run(int operations, int round) throws Exception {
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<?>> writers = new ArrayList<>();
            for (int i = 0; i < WRITERS; i++) {
                int index = i;
                writers.add(threads.submit(() -> write(guest(index, round), operations)));
                writers.add(threads.submit(() -> write(primary(index, round), operations)));
            }
            await(writers);
        }
    }

    static void await(List<Future<?>> tasks) throws Exception {
        for (Future<?> task : tasks) {
            try {
                task.get();
            } catch (ExecutionException e) {
                throw new AssertionError(e.getCause());
            }
        }
    }

    void verifyGuest() throws BlockException {
        assertArrayEquals(guestSees, readAll(stack.guest().gate()), "what the guest sees");
    }

    void verifyDisk(BlockDevice disk, byte[] expected) throws BlockException {
        assertArrayEquals(expected, readAll(disk), "what is on the disk");
    }

    static byte[] readAll(BlockDevice device) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        device.read(0, bytes);
        return bytes.array();
    }

    Writer guest(int index, int round) {
        return new Writer(stack.guest().gate(), guestSees, index, random(index, round), true);
    }

    private Writer primary(int index, int round) {
        return new Writer(target, primarySees, index, random(index + WRITERS, round), false);
    }

    private Random random(int writerIndex, int round) {
        return new Random(seed * 31 + writerIndex * 1009L + round);
    }

    Object write(Writer writer, int operations) throws BlockException {
        for (int i = 0; i < operations; i++) {
            writer.step();
        }
        return writer;
    }

    /// One thread's share of the work.
    static final class Writer {
        private final Gate device;
        private final byte[] model;
        private final int index;
        private final Random random;
        private final boolean retries;

        Writer(Gate device, byte[] model, int index, Random random, boolean retries) {
            this.device = device;
            this.model = model;
            this.index = index;
            this.random = random;
            this.retries = retries;
        }

        void step() throws BlockException {
            int offset;
            int length;
            if (index == 0 && random.nextInt(3) == 0) {
                offset = WIDE_FROM + random.nextInt(SIZE - WIDE_FROM);
                length = 1 + random.nextInt(Math.min(5 * Layers.CLUSTER_BYTES, SIZE - offset));
            } else {
                int block = random.nextInt(WIDE_FROM / BLOCK / WRITERS) * WRITERS + index;
                int within = random.nextInt(BLOCK);
                offset = block * BLOCK + within;
                length = 1 + random.nextInt(BLOCK - within);
            }
            switch (random.nextInt(8)) {
                case 0, 1, 2 -> read(offset, length);
                case 3 -> zero(offset, length);
                default -> write(offset, length);
            }
        }

        private void read(int offset, int length) throws BlockException {
            ByteBuffer bytes = ByteBuffer.allocate(length);
            if (!device.readNow(offset, bytes)) {
                bytes.clear();
                device.read(offset, bytes);
            }
            int wrong = Arrays.mismatch(bytes.array(), Arrays.copyOfRange(model, offset, offset + length));
            assertEquals(-1, wrong, () -> "byte %d of a read at %d".formatted(wrong, offset));
        }

        private void zero(int offset, int length) throws BlockException {
            attempt(() -> device.zero(offset, length, WriteFlag.UNMAP));
            Arrays.fill(model, offset, offset + length, (byte) 0);
        }

        private void write(int offset, int length) throws BlockException {
            byte[] bytes = new byte[length];
            random.nextBytes(bytes);
            boolean durable = random.nextInt(10) == 0;
            attempt(() -> {
                ByteBuffer source = ByteBuffer.wrap(bytes);
                if (durable || !device.writeNow(offset, source)) {
                    source.clear();
                    device.write(offset, source, durable ? WriteFlag.DURABLE : WriteFlag.NONE);
                }
            });
            System.arraycopy(bytes, 0, model, offset, length);
        }

        /// Retries a failed write, because it may have been partly applied.
        private void attempt(Request request) throws BlockException {
            while (true) {
                try {
                    request.run();
                    return;
                } catch (BlockException e) {
                    if (!retries || e.kind() != BlockException.Kind.IO) {
                        throw e;
                    }
                }
            }
        }

        private interface Request {
            void run() throws BlockException;
        }
    }
}
