package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob.IoStatus;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.job.LiveJob.Verb;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests how a block job handles failed requests, and commands in each of its states.
class LiveJobTest extends JobFixture {
    /// Fails the k-th request to the source or target, for every k until the job ends before reaching it.
    @ParameterizedTest
    @EnumSource
    @Slow
    void every_request_may_fail(JobType kind) throws Exception {
        for (boolean reads : new boolean[] {true, false}) {
            for (OnError what : EnumSet.of(OnError.REPORT, OnError.IGNORE, OnError.STOP)) {
                boolean hit = true;
                for (int k = 0; hit; k++) {
                    hit = failsOnce(kind, reads, what, k);
                    assertTrue(hit || k > 0, "nothing has failed");
                }
            }
        }
    }

    private boolean failsOnce(JobType kind, boolean reads, OnError what, int k) throws Exception {
        make();
        LiveJob job = job(kind, onError(what));
        Fault fault = Fault.error(Kind.IO).after(k).times(1);
        FaultDevice.Rule rule =
                reads ? source.add(fault.on(Operation.READ)) : target.add(fault.on(Operation.WRITE, Operation.ZERO));
        job.start();
        if (what == OnError.STOP) {
            awaitStatus(job, Status.PAUSED, Status.READY, Status.CONCLUDED);
            assertEquals(rule.hits() > 0 ? IoStatus.FAILED : IoStatus.OK, job.ioStatus());
            if (job.status() == Status.PAUSED) {
                job.resume();
            }
        }
        awaitStatus(job, Status.READY, Status.CONCLUDED);
        if (job.status() == Status.READY) {
            job.complete();
        }
        job.awaitEnd();
        boolean hit = rule.hits() > 0;
        rule.remove();
        boolean fails = hit && (what == OnError.REPORT || (what == OnError.IGNORE && kind == JobType.STREAM));
        String at = "%s %s %s %d".formatted(kind, reads, what, k);
        if (fails) {
            assertNotNull(job.error(), at);
        } else {
            assertNull(job.error(), at);
            assertArrayEquals(expected, bytes(new Gate(copy.device())), at);
        }
        assertArrayEquals(expected, bytes(guest), at);
        graph.disconnect(guest);
        for (Node node : graph.nodes().reversed()) {
            graph.remove(node);
        }
        return hit;
    }

    /// A job that is cancelled immediately reports the same progress regardless of machine load.
    @ParameterizedTest
    @EnumSource
    void a_job_cancelled_immediately_has_copied_its_first_chunk(JobType kind) throws Exception {
        LiveJob job = job(kind, new JobTerms(true, false, 1, OnError.REPORT, OnError.REPORT, null));
        job.start();
        job.cancel(true);
        job.awaitEnd();
        assertEquals(UNIT, job.doneBytes());
    }

    /// A disk whose peer is lost.
    private static final class DisconnectedDevice extends FilterDevice implements Abortable {
        private final FaultDevice.Rule requests;

        DisconnectedDevice(BlockDevice disk, FaultDevice.Rule requests) {
            super(new Gate(disk));
            this.requests = requests;
        }

        @Override
        public void abort(BlockException cause) {}

        @Override
        public void stopWaiting() {
            requests.remove();
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_cancelled_job_does_not_wait_for_its_target(boolean atOnce) throws Exception {
        disk = node("disk", source, Map.of());
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE));
        copy = node("copy", new DisconnectedDevice(target, held), Map.of());
        LiveWork work = new MirrorWork(options(), disk, copy, MirrorOptions.BACKGROUND);
        LiveJob job = new LiveJob("j", "mirror", waiting(), work, new ReadyListener());
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        job.cancel(atOnce);
        job.awaitEnd();
        assertTrue(job.isCancelled());
    }

    /// Sends every command to a job in one state. Only the commands valid in that state are accepted.
    @Slow
    @ParameterizedTest
    @EnumSource(names = {"RUNNING", "PAUSED", "READY", "STANDBY", "PENDING", "CONCLUDED"})
    void orders_are_taken_when_they_fit(Status snapshot) throws Exception {
        boolean ready = snapshot == Status.READY || snapshot == Status.STANDBY;
        for (JobType kind : ready ? EnumSet.of(JobType.MIRROR) : EnumSet.allOf(JobType.class)) {
            orders_are_taken_when_they_fit(kind, snapshot);
        }
    }

    private void orders_are_taken_when_they_fit(JobType kind, Status snapshot) throws Exception {
        for (Verb verb : EnumSet.complementOf(EnumSet.of(Verb.SET_SPEED, Verb.CHANGE))) {
            make();
            LiveJob job = job(kind, waiting());
            FaultDevice.Rule held = source.add(Fault.hold().on(Operation.READ));
            driveTo(job, snapshot, held);
            boolean paused = snapshot == Status.PAUSED || snapshot == Status.STANDBY;
            boolean fits = verb.fits(snapshot) && (verb != Verb.PAUSE || !paused) && (verb != Verb.RESUME || paused);
            if (fits) {
                apply(job, verb);
            } else {
                assertThrows(BlockException.class, () -> apply(job, verb), kind + " " + snapshot + " " + verb);
            }
            held.remove();
            boolean ends = fits && (verb == Verb.CANCEL || verb == Verb.FINALIZE);
            if (snapshot != Status.CONCLUDED && !ends) {
                job.cancel(true);
            }
            job.awaitEnd();
            assertNull(job.error());
            assertArrayEquals(expected, bytes(guest));
            assertFalse(graph.nodes().stream().anyMatch(node -> node.name().startsWith("#")));
            graph.disconnect(guest);
            for (Node node : graph.nodes().reversed()) {
                graph.remove(node);
            }
        }
    }

    @Test
    void a_paused_backup_fails_when_its_point_in_time_is_lost() throws Exception {
        target.add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE));
        LiveJob job = job(JobType.BACKUP, onError(OnError.ENOSPC));
        job.start();
        awaitStatus(job, Status.PAUSED);
        guest.write(SIZE - 1, ByteBuffer.allocate(1), WriteFlag.NONE);
        awaitStatus(job, Status.CONCLUDED);
        assertNotNull(job.error());
    }

    @Test
    void a_backup_whose_target_fails_to_close_reports_one_failure() throws Exception {
        disk = node("disk", source, Map.of());
        copy = node("copy", new FailsOnClose(target), Map.of());
        graph.leaveToUsers(copy);
        BackupWork work = new BackupWork(options(), disk, copy, JobFixture.BACKUP);
        List<Boolean> reports = new CopyOnWriteArrayList<>();
        work.copyOnly(new ClusterBitmap(SIZE / UNIT), UNIT);
        work.setListener(reports::add);
        LiveJob job = new LiveJob("j", "backup", onError(OnError.REPORT), work, new ReadyListener());
        job.start();
        job.awaitEnd();
        assertNotNull(job.error());
        assertEquals(List.of(false), reports);
        assertEquals(List.of(disk), graph.nodes());
    }

    @ParameterizedTest
    @EnumSource
    void a_job_that_ends_while_a_request_hangs_leaves_nothing_behind(JobType kind) throws Exception {
        timeout = Duration.ofMillis(10);
        LiveJob job = job(kind, waiting());
        job.start();
        awaitStatus(job, Status.READY, Status.PENDING);
        List<FaultDevice.Rule> held = Stream.of(source, target)
                .map(each -> each.add(Fault.hold().on(Operation.READ)))
                .toList();
        Thread reader = Thread.ofVirtual().start(() -> assertDoesNotThrow(() -> bytes(guest)));
        await().atMost(AWAIT_TIMEOUT).until(() -> held.stream().anyMatch(rule -> rule.hits() > 0));
        job.cancel(true);
        awaitStatus(job, Status.ABORTING);
        held.forEach(FaultDevice.Rule::remove);
        job.awaitEnd();
        reader.join();
        assertFalse(graph.nodes().stream().anyMatch(node -> node.name().startsWith("#")));
    }

    @Slow
    @ParameterizedTest
    @EnumSource
    void a_cancelled_job_ends_while_its_target_hangs_and_cleans_up_afterwards(JobType kind) throws Exception {
        LiveJob job = job(kind, onError(OnError.REPORT));
        // A second user keeps the job from aborting the target's requests.
        Gate _ = graph.connect(copy, "reader", Access.shared(true));
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE, Operation.ZERO));
        job.setStallTimeout(Duration.ofMillis(10));
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        job.cancel(true);
        job.awaitEnd();
        assertTrue(job.isCancelled());
        held.remove();
        await().atMost(AWAIT_TIMEOUT)
                .until(() -> graph.nodes().stream()
                        .allMatch(node -> !node.name().startsWith("#")
                                && !graph.users(node).contains("job 'j'")));
        assertEquals(Status.CONCLUDED, job.status());
        assertArrayEquals(expected, bytes(guest));
    }

    @ParameterizedTest
    @EnumSource
    void graph_changes_wait_for_the_writes_of_a_job(JobType kind) throws Exception {
        LiveJob job = job(kind, onError(OnError.REPORT));
        FaultDevice.Rule held = target.add(Fault.hold().on(Operation.WRITE, Operation.ZERO));
        job.start();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        BlockException late = assertThrows(BlockException.class, () -> graph.change(Duration.ofMillis(10), copy));
        assertEquals(Kind.TIMEOUT, late.kind());
        held.remove();
        awaitStatus(job, Status.READY, Status.CONCLUDED);
        assertNull(job.error());
    }

    @Test
    void a_commit_into_a_base_with_an_exclusive_user_changes_nothing() throws Exception {
        copy = node("copy", target, Map.of());
        Gate below = graph.connect(copy, "overlay", Access.shared(true));
        Node top = node("top", overlay(below, source), Map.of("backing", below));
        Gate _ = graph.connect(copy, "device", new Access(true, Sharing.NOBODY));
        assertThrows(BlockException.class, () -> new MergeWork(options(), top, copy, () -> {}));
        assertEquals(List.of(copy, top), graph.nodes());
    }

    private static void apply(LiveJob job, Verb verb) throws BlockException {
        switch (verb) {
            case CANCEL -> job.cancel(true);
            case PAUSE -> job.pause();
            case RESUME -> job.resume();
            case COMPLETE -> job.complete();
            case FINALIZE -> job.finish();
            case DISMISS -> job.dismiss();
            case SET_SPEED -> job.setSpeed(1);
            case CHANGE -> job.setWriteBlocking(true);
        }
    }
}
