package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests how a mirror becomes ready, copies concurrent writes, and switches to its target.
class MirrorWorkTest extends JobFixture {
    @Test
    void a_mirror_that_is_cancelled_before_its_target_is_flushed_was_never_ready() throws Exception {
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.FLUSH));
        LiveJob job = job(JobType.MIRROR, waiting());
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        assertEquals(Status.RUNNING, job.status());
        job.cancel(true);
        held.remove();
        job.awaitEnd();
        assertFalse(listener.ready);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_guest_continues_when_the_target_hangs_in_the_switch(boolean cancels) throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        // A second user keeps the job from aborting the target's requests.
        Gate _ = graph.connect(copy, "reader", Access.shared(true));
        job.setStallTimeout(Duration.ofMillis(10));
        filter().setTimeout(cancels ? Duration.ofDays(1) : Duration.ofSeconds(1));
        driveTo(job, Status.PENDING, source.add(Fault.hold().on(Operation.READ)));
        change();
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE));
        job.finish();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        if (cancels) {
            job.cancel(true);
        }
        change();
        job.awaitEnd();
        assertTrue(cancels ? job.isCancelled() : job.error() != null);
        assertThrows(BlockException.class, () -> new MirrorWork(options(), disk, copy, MirrorOptions.BACKGROUND));
        held.remove();
        await().atMost(AWAIT_TIMEOUT).until(() -> graph.users(copy).size() == 1);
        assertEquals(disk, graph.target(guest));
        assertArrayEquals(expected, bytes(guest));
    }

    @Slow
    @Test
    void a_slow_target_that_makes_progress_is_switched_to() throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        driveTo(job, Status.PENDING, source.add(Fault.hold().on(Operation.READ)));
        guest.write(0, ByteBuffer.wrap(expected), WriteFlag.NONE);
        // The six clusters are copied two at a time.
        filter().setTimeout(Duration.ofSeconds(5));
        target.add(Fault.delay(Duration.ofSeconds(2)).on(Operation.WRITE));
        job.finish();
        job.awaitEnd();
        assertEquals(copy, graph.target(guest));
    }

    @Test
    void no_commit_writes_to_a_base_that_has_an_abandoned_write() throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        Gate _ = graph.connect(copy, "reader", Access.shared(true));
        job.setStallTimeout(Duration.ofMillis(10));
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE));
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        job.cancel(true);
        job.awaitEnd();
        var error = assertThrows(BlockException.class, () -> new MergeWork(options(), disk, copy, () -> {}));
        held.remove();
        assertTrue(error.toString().contains("has not completed a request"), error::toString);
    }

    @Test
    void the_flush_of_a_reopen_has_the_time_limit_of_its_job() throws Exception {
        copy = node("copy", target, Map.of());
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.FLUSH));
        try (Change change = graph.change(AWAIT_TIMEOUT, copy)) {
            var limited = ScopedValue.where(ClientWrites.REOPEN_TIMEOUT, Duration.ofMillis(10));
            var error = assertThrows(
                    BlockException.class, () -> limited.call(() -> change.reopen(copy, () -> copy, () -> copy)));
            assertEquals(BlockException.Kind.TIMEOUT, error.kind());
        } finally {
            held.remove();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"WRITE", "FLUSH"})
    void a_write_blocking_mirror_fails_when_its_target_hangs(Operation operation) throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        driveTo(job, Status.READY, source.add(Fault.hold().on(Operation.READ)));
        job.setWriteBlocking(true);
        filter().setTimeout(Duration.ofMillis(50));
        FaultDevice.Rule held = target.add(Fault.hold().on(operation));
        change();
        guest.flush();
        held.remove();
        job.awaitEnd();
        assertNotNull(job.error());
        assertArrayEquals(expected, bytes(guest));
    }

    @Test
    void a_mirror_of_an_idle_disk_is_identical_when_it_becomes_ready() throws Exception {
        FaultDevice.Rule flush = target.add(Fault.hold().on(Operation.FLUSH));
        LiveJob job = job(JobType.MIRROR, waiting());
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> flush.hits() > 0);
        change();
        FaultDevice.Rule write = target.add(Fault.hold().on(Operation.WRITE));
        flush.remove();
        await().atMost(AWAIT_TIMEOUT).until(() -> write.hits() > 0);
        assertEquals(Status.RUNNING, job.status());
        write.remove();
        awaitStatus(job, Status.READY);
        assertArrayEquals(expected, bytes(new Gate(target)));
        job.cancel(true);
    }

    @ParameterizedTest
    @ValueSource(strings = {"first pass", "completion", "guest"})
    void the_data_of_a_failed_flush_is_copied_again(String flush) throws Exception {
        LiveJob job = job(JobType.MIRROR, onError(OnError.STOP));
        if (!flush.equals("first pass")) {
            driveTo(job, Status.READY, source.add(Fault.hold().on(Operation.READ)));
            job.setWriteBlocking(flush.equals("guest"));
            change();
            await().atMost(AWAIT_TIMEOUT).untilAsserted(() -> assertArrayEquals(expected, bytes(new Gate(target))));
        }
        target.add(Fault.error(BlockException.Kind.IO).on(Operation.FLUSH).times(1));
        switch (flush) {
            case "first pass" -> job.start();
            case "completion" -> job.complete();
            default -> guest.flush();
        }
        awaitStatus(job, Status.PAUSED, Status.STANDBY);
        target.write(0, ByteBuffer.allocate(UNIT), WriteFlag.NONE);
        job.resume();
        if (!flush.equals("completion")) {
            awaitStatus(job, Status.READY);
            job.complete();
        }
        job.awaitEnd();
        assertEquals(copy, graph.target(guest));
        assertArrayEquals(expected, bytes(guest));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void an_accepted_completion_switches_despite_a_soft_cancellation(boolean completesFirst) throws Exception {
        LiveJob job = job(JobType.MIRROR, onError(OnError.REPORT));
        driveTo(job, Status.READY, source.add(Fault.hold().on(Operation.READ)));
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.FLUSH));
        if (completesFirst) {
            job.complete();
        }
        job.cancel(false);
        assertThrows(BlockException.class, job::complete);
        held.remove();
        job.awaitEnd();
        assertEquals(completesFirst ? copy : disk, graph.target(guest));
    }

    private MirrorFilter filter() {
        return (MirrorFilter) guest.device();
    }

    private void change() throws BlockException {
        expected[0]++;
        guest.write(0, ByteBuffer.wrap(expected, 0, 1), WriteFlag.NONE);
    }

    /// The guest writes next to the range being copied, within the same target cluster.
    @Test
    void a_mirror_with_large_clusters_contains_concurrent_writes() throws Exception {
        disk = node("disk", source, Map.of());
        Gate nothing = new Gate(new MemoryDevice(SIZE));
        BufferOverlay large = new BufferOverlay("large", nothing, target, 4 * UNIT, ByteBudget.unlimited());
        copy = node("copy", large, Map.of());
        guest = graph.connect(disk, "guest", Access.shared(false));
        LiveWork work = new MirrorWork(options(), disk, copy, MirrorOptions.WRITE_BLOCKING);
        LiveJob job = new LiveJob("j", "mirror", waiting(), work, new ReadyListener());
        job.start();
        awaitStatus(job, Status.READY);
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE).times(1));
        guest.discard(0, UNIT);
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        guest.write(3 * UNIT, ByteBuffer.wrap(new byte[] {1, 2, 3}), WriteFlag.NONE);
        held.remove();
        await().atMost(AWAIT_TIMEOUT).until(job::isSynced);
        job.cancel(false);
        awaitStatus(job, Status.PENDING);
        job.finish();
        job.awaitEnd();
        assertArrayEquals(bytes(guest), bytes(new Gate(large)));
    }

    @Test
    void the_final_copy_of_a_mirror_is_marked_in_the_target_bitmaps() throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        driveTo(job, Status.PENDING, source.add(Fault.hold().on(Operation.READ)));
        copy.bitmaps().add("b", UNIT, false);
        guest.write(0, ByteBuffer.wrap(expected, 0, 1), WriteFlag.NONE);
        job.finish();
        job.awaitEnd();
        assertEquals(1, copy.bitmaps().existing("b").bits().count());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_guest_learns_once_that_the_old_disk_has_lost_its_writes(boolean flushesBeforeSwitch) throws Exception {
        LiveJob job = job(JobType.MIRROR, onError(OnError.REPORT));
        driveTo(job, Status.READY, source.add(Fault.hold().on(Operation.READ)));
        change();
        source.add(Fault.error(BlockException.Kind.IO).on(Operation.FLUSH));
        if (flushesBeforeSwitch) {
            assertThrows(BlockException.class, guest::flush);
        }
        job.complete();
        job.awaitEnd();
        assertEquals(copy, graph.target(guest));
        if (!flushesBeforeSwitch) {
            assertThrows(BlockException.class, guest::flush);
        }
        guest.flush();
    }

    @Test
    void a_mirror_away_from_a_failing_disk_succeeds() throws Exception {
        Node failing = node("failing", new FailsOnClose(source), Map.of());
        graph.leaveToUsers(failing);
        copy = node("copy", target, Map.of());
        guest = graph.connect(failing, "guest", Access.shared(false));
        LiveWork work = new MirrorWork(options(), failing, copy, MirrorOptions.BACKGROUND);
        LiveJob job = new LiveJob("j", "mirror", onError(OnError.REPORT), work, new ReadyListener());
        job.start();
        awaitStatus(job, Status.READY);
        job.complete();
        job.awaitEnd();
        assertNull(job.error());
        assertEquals(List.of(copy), graph.nodes());
        assertArrayEquals(expected, bytes(guest));
    }
}
