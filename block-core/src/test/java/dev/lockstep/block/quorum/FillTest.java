package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.ChildSource;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.LongStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// The requests with which a replacement and the resync fill a child. The tests run the upkeep themselves.
class FillTest {
    private static final int MIB = 1 << 20;
    private static final int BYTES = AdmissionFixture.BYTES;

    private Child kept;
    private Child old;
    private Child next;
    private QuorumDevice quorum;
    private QuorumOptions options = AdmissionFixture.MIRROR;
    private boolean resyncs;

    private interface Hook {
        void run() throws BlockException;
    }

    private static final class Child extends FilterDevice implements Resizable {
        final SimulatedFile file;
        final AtomicLong readBytes = new AtomicLong();
        final AtomicLong zeroedBytes = new AtomicLong();
        final AtomicInteger flushes = new AtomicInteger();
        volatile Hook onRead = () -> {};
        volatile Hook onWrite = () -> {};
        volatile Hook onFlush = () -> {};

        Child(SimulatedFile file) {
            super(file);
            this.file = file;
        }

        ChildSource source() {
            return new OwnedChild(new QuorumChild(file.drive().name(), new Gate(this)));
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            onRead.run();
            readBytes.addAndGet(target.remaining());
            file.read(offset, target);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            onWrite.run();
            file.write(offset, source, flags);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            zeroedBytes.addAndGet(length);
            file.zero(offset, length, flags);
        }

        @Override
        public long remeasure() {
            return file.remeasure();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            file.resize(bytes);
        }

        @Override
        public void flush() throws BlockException {
            flushes.incrementAndGet();
            onFlush.run();
            file.flush();
        }
    }

    private void start(long size, long... dataOffsets) throws BlockException {
        kept = new Child(new SimulatedDrive("kept").sparseFile(size));
        old = new Child(new SimulatedDrive("old").sparseFile(size));
        next = new Child(new SimulatedDrive("next").sparseFile(size));
        var settings = new QuorumSettings(
                options, true, resyncs, Duration.ofMinutes(1), false, null, null, new HostStates(List.of()));
        quorum = new QuorumDevice("q", settings, List.of(kept.source(), old.source()), _ -> {}, site -> site);
        for (long offset : dataOffsets) {
            quorum.write(offset, AdmissionFixture.data(1), WriteFlag.DURABLE);
        }
        assertEquals(0, quorum.verify(false, null, (_, _) -> {}));
        kept.readBytes.set(0);
        old.readBytes.set(0);
    }

    @AfterEach
    void stop() {
        quorum.close();
    }

    private void replace(Progress progress) throws BlockException {
        quorum.replace("old", next.source(), Preparation.NONE, progress);
    }

    /// Adds the blank child to a quorum with `resync`.
    private void startResync(long size, long... dataOffsets) throws BlockException {
        resyncs = true;
        start(size, dataOffsets);
        quorum.add(next.source());
    }

    private void finishUpkeep() {
        await().pollInSameThread().pollDelay(Duration.ZERO).until(() -> !quorum.upkeep.round(true));
    }

    /// Runs an action once, when the first step has been copied and before its flush begins.
    private Progress afterFirstStep(Hook action) {
        AtomicInteger steps = new AtomicInteger();
        return (_, _) -> {
            if (steps.incrementAndGet() == 2) {
                action.run();
            }
        };
    }

    private static Hook failingOnce() {
        AtomicBoolean hasFailed = new AtomicBoolean();
        return () -> {
            if (!hasFailed.getAndSet(true)) {
                throw new BlockException(BlockException.Kind.IO, "the drive has failed");
            }
        };
    }

    private void assertFilled() {
        int size = (int) quorum.size();
        assertArrayEquals(kept.file.peek(0, size), next.file.peek(0, size));
        quorum.status().forEach(it -> assertEquals(0, it.outdatedBytes()));
    }

    @Test
    void four_writes_are_in_flight_at_once() throws BlockException {
        start(8 * MIB, 0, 2 * MIB, 4 * MIB, 6 * MIB);
        AtomicInteger writes = new AtomicInteger();
        next.onWrite = () -> {
            writes.incrementAndGet();
            await().untilAsserted(() -> assertEquals(4, writes.get()));
        };

        replace((_, _) -> {});

        assertArrayEquals(kept.file.peek(0, 8 * MIB), next.file.peek(0, 8 * MIB));
    }

    @Test
    void a_replacement_reads_only_the_data_of_the_new_child_and_flushes_it_once_for_each_step() throws BlockException {
        start(32 * MIB, LongStream.range(0, 32).map(it -> it * MIB).toArray());
        next.file.write(0, AdmissionFixture.data(2), WriteFlag.DURABLE);

        replace((_, _) -> {});

        assertFilled();
        assertEquals(BYTES, next.readBytes.get());
        assertTrue(next.flushes.get() <= 4, "a step has at least 8 MiB");
    }

    @Test
    void a_range_is_outdated_until_its_flush_has_ended_and_clients_do_not_wait_for_that() throws BlockException {
        start(MIB, 0);
        List<Long> outdated = new ArrayList<>();
        next.onFlush = () -> {
            quorum.write(0, AdmissionFixture.data(2), WriteFlag.NONE);
            outdated.add(quorum.status().getLast().outdatedBytes());
        };

        replace((_, _) -> {});

        assertEquals(List.of((long) MIB), outdated);
        assertFilled();
    }

    @Test
    void the_writes_of_a_client_do_not_flush_the_new_child() throws BlockException {
        start(MIB, 0);

        replace((_, _) -> quorum.write(4096, AdmissionFixture.data(2), WriteFlag.NONE));

        assertEquals(1, next.flushes.get());
        assertFilled();
    }

    @Test
    void a_step_does_not_count_if_the_new_child_has_missed_a_write_since() throws BlockException {
        startResync(MIB, 0);
        next.onFlush = () -> {
            next.onFlush = () -> {};
            next.onWrite = failingOnce();
            quorum.write(0, AdmissionFixture.data(2), WriteFlag.NONE);
        };

        finishUpkeep();
        finishUpkeep();

        assertFilled();
    }

    @Test
    void a_step_does_not_count_if_another_flush_has_reported_its_loss() throws BlockException {
        startResync(MIB, 0);
        next.onFlush = () -> {
            next.file.erase();
            next.onFlush = failingOnce();
            quorum.flush();
        };

        finishUpkeep();
        finishUpkeep();

        assertFilled();
    }

    /// The client's flush receives the error first, but waits for another child until the step's own flush has ended.
    @Test
    void a_step_waits_for_a_flush_that_may_have_received_its_loss() throws Exception {
        startResync(MIB, 0);
        next.flushes.set(0);
        Semaphore slowChild = new Semaphore(0);
        Semaphore lost = new Semaphore(0);
        AtomicReference<Thread> client = new AtomicReference<>();
        next.onFlush = () -> {
            next.file.erase();
            old.onFlush = slowChild::acquireUninterruptibly;
            next.onFlush = () -> {
                next.onFlush = () -> {};
                lost.release();
                throw new BlockException(BlockException.Kind.IO, "the drive has failed");
            };
            client.set(Thread.startVirtualThread(() -> assertDoesNotThrow(quorum::flush)));
            lost.acquireUninterruptibly();
        };
        Thread upkeep = Thread.startVirtualThread(this::finishUpkeep);
        await().until(() -> next.flushes.get() >= 2);

        await().during(Duration.ofMillis(300))
                .until(() -> quorum.status().getLast().outdatedBytes() > 0);

        old.onFlush = () -> {};
        slowChild.release(Short.MAX_VALUE);
        client.get().join();
        upkeep.join();
        finishUpkeep();
        finishUpkeep();
        assertFilled();
    }

    @Test
    void a_range_whose_flush_has_failed_is_written_again_although_the_cache_has_it() throws BlockException {
        startResync(MIB, 0);
        AtomicInteger writes = new AtomicInteger();
        next.onWrite = writes::incrementAndGet;
        next.onFlush = () -> {
            writes.set(0);
            next.onFlush = () -> {};
            throw new BlockException(BlockException.Kind.IO, "the drive has failed");
        };

        finishUpkeep();
        finishUpkeep();

        assertFilled();
        assertTrue(writes.get() > 0);
    }

    @Test
    void a_step_does_not_count_if_a_durable_write_may_have_received_its_loss() throws Exception {
        startResync(MIB, 0);
        Semaphore slowChild = new Semaphore(0);
        Semaphore lost = new Semaphore(0);
        AtomicReference<Thread> client = new AtomicReference<>();
        next.onFlush = () -> {
            next.onFlush = () -> {};
            next.file.erase();
            old.onWrite = slowChild::acquireUninterruptibly;
            next.onWrite = () -> {
                next.onWrite = () -> {};
                lost.release();
                throw new BlockException(BlockException.Kind.IO, "the drive has lost its cache");
            };
            client.set(Thread.startVirtualThread(() ->
                    assertDoesNotThrow(() -> quorum.write(MIB / 2, AdmissionFixture.data(2), WriteFlag.DURABLE))));
            lost.acquireUninterruptibly();
        };
        Thread upkeep = Thread.startVirtualThread(this::finishUpkeep);
        await().until(slowChild::hasQueuedThreads);

        await().during(Duration.ofMillis(300))
                .until(() -> quorum.status().getLast().outdatedBytes() > 0);

        slowChild.release(Short.MAX_VALUE);
        client.get().join();
        upkeep.join();
        finishUpkeep();
        finishUpkeep();
        assertFilled();
    }

    @Test
    void a_child_whose_durable_write_fails_has_missed_its_unflushed_writes() throws BlockException {
        start(MIB);
        quorum.write(0, AdmissionFixture.data(1), WriteFlag.NONE);
        old.onWrite = failingOnce();

        quorum.write(MIB / 2, AdmissionFixture.data(2), WriteFlag.DURABLE);
        quorum.flush();

        assertEquals(2 * BYTES, quorum.status().getLast().outdatedBytes());
    }

    @Test
    void without_resync_a_range_whose_flush_has_failed_is_written_again_before_it_is_current() throws BlockException {
        start(MIB);
        quorum.write(0, AdmissionFixture.data(1), WriteFlag.NONE);
        old.onFlush = failingOnce();
        quorum.flush();

        finishUpkeep();

        assertEquals(BYTES, quorum.status().getLast().repairedBytes());
        assertEquals(0, quorum.status().getLast().outdatedBytes());
    }

    @Test
    void a_step_does_not_count_if_its_only_source_has_lost_the_data_since() throws BlockException {
        start(MIB);
        quorum.removeChild("old");
        quorum.add(old.source());
        old.onWrite = () -> {
            throw new BlockException(BlockException.Kind.IO, "the drive has failed");
        };
        quorum.write(0, AdmissionFixture.data(1), WriteFlag.NONE);

        replace(afterFirstStep(() -> {
            kept.file.erase();
            kept.onFlush = failingOnce();
            assertThrows(BlockException.class, quorum::flush);
        }));

        assertFilled();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_resync_reads_all_current_children_and_not_the_holes_of_its_target(boolean votes) throws BlockException {
        options = votes ? QuorumOptions.voting(1) : QuorumOptions.fifo(1);
        startResync(4 * MIB, 0, 3 * MIB);

        finishUpkeep();

        assertFilled();
        assertEquals(2 * BYTES, kept.readBytes.get());
        assertEquals(2 * BYTES, old.readBytes.get());
        assertEquals(0, next.readBytes.get());
    }

    @Test
    void the_resync_writes_only_the_sectors_that_differ() throws BlockException {
        startResync(MIB, 0);
        next.file.write(0, AdmissionFixture.data(1), WriteFlag.DURABLE);
        next.file.rot(1024, AdmissionFixture.data(2).limit(512));

        finishUpkeep();

        assertFilled();
        assertEquals(BYTES, next.readBytes.get());
        assertEquals(512, quorum.status().getLast().repairedBytes());
    }

    @Test
    void the_other_children_supply_what_the_source_cannot_read() throws BlockException {
        startResync(MIB, 0);
        kept.onRead = () -> {
            throw new BlockException(BlockException.Kind.IO, "a bad sector");
        };

        finishUpkeep();

        assertFilled();
    }

    @Test
    void a_child_that_is_current_in_a_part_of_a_chunk_keeps_its_vote() throws BlockException {
        options = QuorumOptions.voting(1);
        start(MIB, 0);
        old.onWrite = failingOnce();
        quorum.write(BYTES / 2, AdmissionFixture.data(1).limit(512), WriteFlag.DURABLE);
        kept.file.rot(0, AdmissionFixture.data(2).limit(512));

        assertThrows(BlockException.class, () -> replace((_, _) -> {}));

        assertArrayEquals(new byte[512], next.file.peek(0, 512));
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 12, 48})
    void a_fill_follows_a_resize_between_a_copy_and_its_flush(int mebibytes) throws BlockException {
        start(32 * MIB, LongStream.range(0, 32).map(it -> it * MIB).toArray());

        replace(afterFirstStep(() -> {
            quorum.resize(MIB);
            quorum.resize((long) mebibytes * MIB);
            quorum.write(quorum.size() - BYTES, AdmissionFixture.data(2), WriteFlag.NONE);
        }));

        assertFilled();
    }

    @Test
    void a_target_that_fills_up_does_not_replace_the_old_child() throws BlockException {
        start(32 * MIB, 0, 30 * MIB);

        Progress fillsUp = afterFirstStep(() -> next.onWrite = () -> {
            throw new BlockException(BlockException.Kind.NO_SPACE, "the drive is full");
        });
        String error =
                assertThrows(BlockException.class, () -> replace(fillsUp)).getMessage();

        assertTrue(error.contains("the drive is full"), error);
        assertEquals(
                List.of("kept", "old"),
                quorum.children().stream().map(QuorumChild::node).toList());
    }

    @Test
    void zeroes_are_not_sent_to_a_blank_child() throws BlockException {
        start(MIB, 0);
        quorum.write(BYTES, AdmissionFixture.data(0), WriteFlag.DURABLE);

        replace((_, _) -> {});

        assertEquals(BYTES, next.file.allocatedBytes());
        assertEquals(0, next.zeroedBytes.get());
    }

    @Test
    void holes_are_not_read_and_replace_the_old_data_of_the_new_child() throws BlockException {
        start(512 * MIB, 100 * MIB);
        next.file.write(300 * MIB, AdmissionFixture.data(2), WriteFlag.DURABLE);

        replace((_, _) -> {});

        assertEquals(2 * BYTES, kept.readBytes.get());
        assertEquals(BYTES, next.file.allocatedBytes());
        assertArrayEquals(new byte[BYTES], next.file.peek(300 * MIB, BYTES));
    }

    @Test
    void the_upkeep_does_not_compare_a_child_that_a_replacement_fills() throws BlockException {
        start(MIB, 0);

        replace((_, _) -> {
            long before = kept.readBytes.get();
            boolean _ = quorum.upkeep.round(true);
            assertEquals(before, kept.readBytes.get());
        });
    }

    @Test
    void rot_in_the_first_child_is_not_copied_and_the_old_child_stays() throws BlockException {
        start(4 * MIB, 0, 3 * MIB);
        kept.file.rot(3 * MIB, AdmissionFixture.data(2).limit(512));

        assertThrows(BlockException.class, () -> replace((_, _) -> {}));

        assertEquals(
                List.of("kept", "old"),
                quorum.children().stream().map(QuorumChild::node).toList());
        assertArrayEquals(new byte[512], next.file.peek(3 * MIB, 512));
    }

    @Test
    void a_repair_does_not_count_if_another_flush_has_failed_during_it() throws BlockException {
        start(BYTES, 0);
        quorum.add(next.source());
        AtomicBoolean hasFailed = new AtomicBoolean();
        next.onFlush = () -> {
            if (next.file.allocatedBytes() > 0 && !hasFailed.getAndSet(true)) {
                next.onFlush = () -> {
                    next.onFlush = () -> {};
                    throw new BlockException(BlockException.Kind.IO, "the drive has lost its cache");
                };
                quorum.flush();
            }
        };

        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));

        assertTrue(hasFailed.get());
        assertEquals(BYTES, quorum.status().getLast().outdatedBytes());
    }
}
