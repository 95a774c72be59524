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
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob.IoStatus;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.job.LiveJob.Verb;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests how a block job handles failed requests, and commands in each of its states.
class LiveJobTest {
    private static final int UNIT = 64 << 10;
    private static final int SIZE = 6 * UNIT;
    private static final Duration AWAIT_TIMEOUT = Duration.ofMinutes(1);

    private final Graph graph = new Graph();
    private final byte[] expected = new byte[SIZE];
    private final ReadyListener listener = new ReadyListener();
    private FaultDevice source;
    private FaultDevice target;
    private Duration timeout = AWAIT_TIMEOUT;

    @SuppressWarnings("NullAway.Init") // job() makes it
    private Node disk;

    @SuppressWarnings("NullAway.Init") // job() makes it
    private Node copy;

    @SuppressWarnings("NullAway.Init") // job() makes it
    private Gate guest;

    /// The job types under test.
    enum JobType {
        MIRROR,
        BACKUP,
        STREAM,
        MERGE
    }

    @BeforeEach
    void make() throws BlockException {
        new Random(3).nextBytes(expected);
        Arrays.fill(expected, UNIT, 2 * UNIT, (byte) 0);
        source = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
        target = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
        source.write(0, ByteBuffer.wrap(expected), WriteFlag.NONE);
    }

    private Node node(String name, BlockDevice device, Map<String, Gate> children) throws BlockException {
        Node node = new Node(name, "memory", "", device, children);
        graph.add(node);
        return node;
    }

    private LiveJob job(JobType kind, JobTerms terms) throws BlockException {
        disk = node("disk", source, Map.of());
        LiveOptions options = options();
        LiveWork work = switch (kind) {
            case MIRROR -> {
                copy = node("copy", target, Map.of());
                guest = graph.connect(disk, "guest", Access.shared(false));
                yield new MirrorWork(options, disk, copy, MirrorOptions.BACKGROUND);
            }
            case BACKUP -> {
                copy = node("copy", target, Map.of());
                guest = graph.connect(disk, "guest", Access.shared(false));
                BackupWork backup = new BackupWork(options, disk, copy, false, false, 0);
                try (Change change =
                        graph.change(AWAIT_TIMEOUT, backup.touched().toArray(Node[]::new))) {
                    backup.begin(change);
                    change.commit();
                }
                yield backup;
            }
            case STREAM -> {
                Gate below = graph.connect(disk, "overlay", Access.shared(true));
                copy = node("copy", overlay(below, target), Map.of("backing", below));
                guest = graph.connect(copy, "guest", Access.shared(false));
                yield new StreamWork(options, copy, false, () -> {});
            }
            case MERGE -> {
                copy = node("copy", target, Map.of());
                Gate below = graph.connect(copy, "overlay", Access.shared(true));
                BufferOverlay top = overlay(below, source);
                top.write(0, ByteBuffer.wrap(expected), WriteFlag.NONE);
                Node above = node("top", top, Map.of("backing", below));
                guest = graph.connect(above, "guest", Access.shared(true));
                yield new MergeWork(options, above, copy, () -> {});
            }
        };
        return new LiveJob("j", kind.name(), terms, work, listener);
    }

    private LiveOptions options() {
        return new LiveOptions(graph, "j", LiveOptions.ALL, LiveOptions.Requests.near(1, 2), "", timeout);
    }

    private static BufferOverlay overlay(Gate below, BlockDevice store) {
        return new BufferOverlay("overlay", below, store, UNIT, ByteBudget.unlimited());
    }

    /// A disk that fails to write its metadata on close.
    private static final class FailsOnClose extends FilterDevice {
        FailsOnClose(BlockDevice disk) {
            super(new Gate(disk));
        }

        @Override
        public void close() throws BlockException {
            throw new BlockException(Kind.IO, "no table was written");
        }
    }

    private static void awaitStatus(LiveJob job, Status... any) {
        Set<Status> wanted = EnumSet.copyOf(Arrays.asList(any));
        await().atMost(AWAIT_TIMEOUT).until(() -> wanted.contains(job.status()));
    }

    private static JobTerms onError(OnError what) {
        return new JobTerms(true, false, 0, what, what, null);
    }

    private static JobTerms waiting() {
        return new JobTerms(false, false, 0, OnError.REPORT, OnError.REPORT, null);
    }

    private static byte[] bytes(Gate device) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        device.read(0, bytes);
        return bytes.array();
    }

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
    void a_mirror_cannot_be_cancelled_during_its_switch() throws Exception {
        LiveJob job = job(JobType.MIRROR, waiting());
        driveTo(job, Status.PENDING, source.add(Fault.hold().on(Operation.READ)));
        expected[0]++;
        guest.write(0, ByteBuffer.wrap(expected, 0, 1), WriteFlag.NONE);
        FaultDevice.Rule held = source.add(Fault.hold().on(Operation.READ));
        job.finish();
        await().atMost(AWAIT_TIMEOUT).until(() -> held.hits() > 0);
        assertThrows(BlockException.class, () -> job.cancel(true));
        held.remove();
        job.awaitEnd();
        assertFalse(job.isCancelled());
        assertNull(job.error());
        assertEquals(copy, graph.target(guest));
        assertArrayEquals(expected, bytes(guest));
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

    @Test
    void a_backup_whose_target_fails_to_close_reports_one_failure() throws Exception {
        disk = node("disk", source, Map.of());
        copy = node("copy", new FailsOnClose(target), Map.of());
        graph.leaveToUsers(copy);
        BackupWork work = new BackupWork(options(), disk, copy, false, false, 0);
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

    /// @param held keeps the job from being ready
    private static void driveTo(LiveJob job, Status snapshot, FaultDevice.Rule held) throws BlockException {
        job.start();
        if (snapshot == Status.RUNNING) {
            return;
        } else if (snapshot == Status.PAUSED) {
            job.pause();
            held.remove();
            awaitStatus(job, Status.PAUSED);
            return;
        }
        held.remove();
        awaitStatus(job, Status.READY, Status.PENDING);
        if (snapshot == Status.STANDBY) {
            job.pause();
        } else if (snapshot != Status.READY) {
            if (job.status() == Status.READY) {
                job.complete();
            }
            awaitStatus(job, Status.PENDING);
            if (snapshot == Status.CONCLUDED) {
                job.finish();
            }
        }
        awaitStatus(job, snapshot);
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
