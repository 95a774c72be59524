package dev.lockstep.colo.secondary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.CrashDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferStore;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SecondaryStackTest {
    private static final long NO_LIMIT = Long.MAX_VALUE;

    @TempDir
    Path directory;

    @Slow
    @Test
    void the_guest_sees_the_checkpoint_and_its_own_writes_through_any_history() throws Exception {
        long seed = Seeds.next("stack history");
        for (int history = 0; history < 12; history++) {
            Random random = new Random(seed + history);
            MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
            StackHistory run = new StackHistory(disk, stores(history), NO_LIMIT, seed + history);
            for (int round = 0; round < 4; round++) {
                run.run(60, round);
                run.verifyGuest();
                run.verifyDisk(run.target(), run.primarySees);
                if (random.nextBoolean()) {
                    run.checkpoint();
                    assertEquals(0, run.stack.requireBuffers().bufferedBytes());
                    run.verifyGuest();
                }
            }
            failOver(run, disk, random.nextInt(3) > 0);
            run.stack.close();
        }
    }

    @Test
    void intermittent_disk_errors_delay_the_failover_without_data_loss() throws Exception {
        long seed = Seeds.next("stack with faults");
        for (int history = 0; history < 8; history++) {
            MemoryDevice memory = new MemoryDevice(StackHistory.SIZE);
            FaultDevice disk = new FaultDevice(new Gate(memory));
            StackHistory run = new StackHistory(disk, BufferStore.inMemory(), NO_LIMIT, seed + history);
            run.run(80, 0);
            run.stack.fence(run.stack.closeTarget("failover"));
            Random random = new Random(seed + history);
            for (int i = 0; i < 6; i++) {
                disk.add(Fault.error(Kind.IO)
                        .on(Operation.WRITE, Operation.ZERO)
                        .after(random.nextInt(60))
                        .times(1 + random.nextInt(5)));
            }
            failOver(run, memory, true);
        }
    }

    @Slow
    @Test
    void a_flush_after_a_failover_makes_everything_before_it_durable() throws Exception {
        long seed = Seeds.next("stack and a power cut");
        for (int history = 0; history < 8; history++) {
            MemoryDevice memory = new MemoryDevice(StackHistory.SIZE);
            CrashDevice disk = new CrashDevice(new Gate(memory));
            StackHistory run = new StackHistory(disk, BufferStore.inMemory(), NO_LIMIT, seed + history);
            run.run(50, 0);
            run.checkpoint();
            run.run(50, 1);
            run.stack.fence(run.stack.closeTarget("failover"));
            run.stack.guest().hold();
            Gate below = run.stack.requireBuffers().beginCommit((_, _) -> fail());
            try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
                Future<?> commit = threads.submit(() -> {
                    run.stack.guest().serve(below);
                    run.stack.resume();
                    run.stack.requireBuffers().commit((_, _) -> {});
                    run.stack.requireBuffers().settle();
                    return null;
                });
                run.write(run.guest(0, 2), 40);
                run.stack.guest().gate().flush();
                disk.crash(new Random(seed + history));
                run.verifyDisk(memory, run.guestSees);
                // The operation may have completed before the cut, or may fail because of it.
                assertThrowsOrNot(commit);
            }
        }
    }

    @Test
    void a_durable_write_during_a_failover_depends_on_the_commit_of_volatile_buffers() throws Exception {
        MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
        StackHistory run = new StackHistory(disk, BufferStore.inMemory(), NO_LIMIT, Seeds.next("durable write"));
        run.stack.fence(run.stack.closeTarget("failover"));
        run.stack.guest().hold();
        Gate below = run.stack.requireBuffers().beginCommit((_, _) -> fail());
        run.stack.requireBuffers().failFlushes(new BlockException(Kind.IO, "the commit has failed"));

        below.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        assertThrows(BlockException.class, () -> below.write(0, ByteBuffer.allocate(512), WriteFlag.DURABLE));
        run.stack.close();
    }

    @Test
    void a_failover_to_the_latest_keeps_the_primarys_writes_and_drops_the_guests() throws Exception {
        MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
        StackHistory run = new StackHistory(disk, BufferStore.inMemory(), NO_LIMIT, Seeds.next("to the latest"));
        run.run(100, 0);
        run.stack.fence(run.stack.closeTarget("failover"));
        run.stack.guest().hold();
        run.stack.drain(Optional.empty());
        run.stack.guest().serve(disk);
        run.stack.requireBuffers().discard();
        run.stack.resume();
        assertEquals(0, run.stack.requireBuffers().bufferedBytes());
        run.verifyDisk(run.stack.guest().gate(), run.primarySees);
    }

    @Test
    void a_fenced_session_never_writes_again() throws Exception {
        MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
        FaultDevice slow = new FaultDevice(new Gate(disk));
        StackHistory run = new StackHistory(slow, BufferStore.inMemory(), NO_LIMIT, 1);
        Gate old = run.target();
        old.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        FaultDevice.Rule hold = slow.add(Fault.hold().on(Operation.WRITE));
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> stuck = threads.submit(() -> {
                old.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
                return null;
            });
            await().until(() -> hold.hits() == 1);
            Gate closed = run.stack.closeTarget("a new session");
            assertEquals(old, closed);
            Future<?> fence = threads.submit(() -> {
                run.stack.fence(closed);
                return null;
            });
            assertThrows(BlockException.class, () -> old.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
            assertFalse(old.writeNow(0, ByteBuffer.allocate(512)));
            assertFalse(fence.isDone(), "a fence waits for what is in flight");
            hold.remove();
            fence.get();
            assertEquals(0, old.inFlight());
            stuck.get();
        }
        Gate next = run.join();
        next.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        assertThrows(BlockException.class, () -> old.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
    }

    @Slow
    @Test
    void full_buffers_refuse_the_primary_and_keep_the_checkpoint() throws Exception {
        MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
        StackHistory run = new StackHistory(disk, BufferStore.inMemory(), 5L * Layers.CLUSTER_BYTES, 1);
        ByteBuffer ones = ByteBuffer.wrap(new byte[Layers.CLUSTER_BYTES]);
        for (int cluster = 0; cluster < 5; cluster++) {
            run.target().write((long) cluster * Layers.CLUSTER_BYTES, ones.clear(), WriteFlag.NONE);
        }
        assertTrue(run.filling.get(), "the warning at four fifths");
        assertFalse(run.targetFailed.get());
        BlockException full = assertThrows(
                BlockException.class,
                () -> run.target().write(10L * Layers.CLUSTER_BYTES, ones.clear(), WriteFlag.NONE));
        assertEquals(Kind.NO_SPACE, full.kind());
        assertTrue(run.targetFailed.get());
        run.verifyGuest();
        run.checkpoint();
        run.target().write(10L * Layers.CLUSTER_BYTES, ones.clear(), WriteFlag.NONE);
    }

    @Test
    void a_checkpoint_flushes_the_disk_unless_the_primary_did_after_its_last_write() throws Exception {
        FaultDevice disk = new FaultDevice(new Gate(new MemoryDevice(StackHistory.SIZE)));
        StackHistory run = new StackHistory(disk, BufferStore.inMemory(), NO_LIMIT, 1);
        ByteBuffer page = ByteBuffer.allocate(4096);
        for (int round = 0; round < 3; round++) {
            run.target().write(0, page.clear(), WriteFlag.NONE);
            run.target().flush();
            FaultDevice.Rule broken = disk.add(Fault.error(Kind.IO).on(Operation.FLUSH));
            run.checkpoint();
            run.target().write(0, page.clear(), WriteFlag.NONE);
            assertThrows(BlockException.class, run::checkpoint);
            run.stack.resume();
            assertThrows(BlockException.class, () -> run.target().flush());
            assertThrows(BlockException.class, run::checkpoint, "the flush failed");
            run.stack.resume();
            broken.remove();
        }
    }

    @Test
    void a_drain_ends_when_the_guest_is_resumed() throws Exception {
        FaultDevice disk = new FaultDevice(new Gate(new MemoryDevice(StackHistory.SIZE)));
        StackHistory run = new StackHistory(disk, BufferStore.inMemory(), NO_LIMIT, 1);
        FaultDevice.Rule hold = disk.add(Fault.hold().on(Operation.READ));
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> read = threads.submit(() -> {
                run.stack.guest().gate().read(0, ByteBuffer.allocate(512));
                return null;
            });
            await().until(() -> hold.hits() == 1);
            run.stack.guest().hold();
            Future<BlockException> drain =
                    threads.submit(() -> assertThrows(BlockException.class, () -> run.stack.drain(Optional.empty())));
            await().until(() -> run.target().readNow(0, ByteBuffer.allocate(512)) || !read.isDone());
            run.stack.resume();
            assertEquals(Kind.GONE, drain.get().kind());
            hold.remove();
            read.get();
        }
        run.checkpoint();
    }

    @Test
    void the_old_buffers_are_kept_if_new_ones_cannot_be_created() throws Exception {
        Path location = directory.resolve("buffers");
        MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
        Path blocked = Files.createFile(directory.resolve("blocked"));
        // Only the first two buffers can be created, because the next ones are prepared in the background.
        AtomicInteger created = new AtomicInteger();
        BufferStore stores =
                (name, size) -> BufferStore.inDirectory(created.incrementAndGet() <= 2 ? location : blocked)
                        .create(name, size);
        StackHistory run = new StackHistory(disk, stores, NO_LIMIT, Seeds.next("no swap"));
        run.run(30, 0);
        run.stack.guest().hold();
        assertThrows(BlockException.class, () -> run.stack.drain(Optional.empty()));
        run.stack.resume();
        run.verifyGuest();
        run.run(30, 1);
        run.verifyGuest();
        run.stack.close();
    }

    @Test
    void writes_do_not_block_in_the_steady_state() throws Exception {
        MemoryDevice disk = new MemoryDevice(StackHistory.SIZE);
        StackHistory run = new StackHistory(disk, MemoryDevice::new, NO_LIMIT, 1);
        ByteBuffer page = ByteBuffer.wrap(new byte[4096]);
        assertTrue(run.target().writeNow(0, page.clear()), "a first write");
        assertTrue(run.target().writeNow(0, page.clear()), "a rewrite");
        assertTrue(run.target().readNow(0, page.clear()));
        Gate guest = run.stack.guest().gate();
        assertTrue(guest.readNow(0, page.clear()), "from the hidden buffer");
        assertTrue(guest.readNow(Layers.CLUSTER_BYTES, page.clear()), "from the disk");
        guest.write(0, page.clear(), WriteFlag.NONE);
        assertTrue(guest.writeNow(8192, page.clear()));
        assertTrue(guest.readNow(0, page.clear()), "from the active buffer");
        run.stack.fence(run.stack.closeTarget("failover"));
        run.stack.guest().serve(run.stack.requireBuffers().beginCommit((_, _) -> fail()));
        assertTrue(guest.writeNow(5L * Layers.CLUSTER_BYTES, page.clear()), "not buffered");
        assertFalse(guest.writeNow(0, page.clear()), "buffered");
        run.stack.requireBuffers().commit((_, _) -> {});
        run.stack.requireBuffers().settle();
        assertTrue(guest.writeNow(0, page.clear()));
        assertTrue(guest.readNow(0, page.clear()));
    }

    /// Fails over while the guest keeps running, and checks that the disk itself holds the guest's view.
    private static void failOver(StackHistory run, BlockDevice disk, boolean underLoad) throws Exception {
        run.stack.fence(run.stack.closeTarget("failover"));
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<?>> tasks = new ArrayList<>();
            for (int i = 0; underLoad && i < 3; i++) {
                int index = i;
                tasks.add(threads.submit(() -> run.write(run.guest(index, 99), 120)));
            }
            tasks.add(threads.submit(() -> {
                run.stack.guest().serve(run.stack.requireBuffers().beginCommit((_, _) -> fail()));
                commitUntilDone(run.stack);
                return null;
            }));
            StackHistory.await(tasks);
        }
        assertEquals(0, run.stack.requireBuffers().bufferedBytes());
        run.verifyDisk(disk, run.guestSees);
        run.verifyGuest();
    }

    private static void commitUntilDone(SecondaryStack stack) {
        await().atMost(Duration.ofMinutes(1)).pollInterval(Duration.ofMillis(2)).until(() -> {
            try {
                stack.requireBuffers().commit((_, _) -> {});
                stack.requireBuffers().settle();
                return true;
            } catch (BlockException e) {
                return false;
            }
        });
    }

    private static void assertThrowsOrNot(Future<?> commit) throws InterruptedException {
        try {
            commit.get();
        } catch (ExecutionException e) {
            assertTrue(e.getCause() instanceof BlockException, e::toString);
        }
    }

    /// Heap buffers never block, so that the fast paths are taken.
    private BufferSource stores(int history) throws BlockException {
        return switch (history % 4) {
            case 0 -> BufferSource.of(BufferStore.inDirectory(directory.resolve("buffers")));
            case 1 -> BufferSource.of(BufferStore.inMemory());
            case 2 ->
                DurableBuffers.open(new BufferDirectory(directory.resolve("durable" + history), null, file -> file));
            default -> BufferSource.of(MemoryDevice::new);
        };
    }
}
