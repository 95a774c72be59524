package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;

/// A graph with a source, a target and a guest, on which a test starts one block job.
abstract class JobFixture {
    static final BackupWork.Settings BACKUP =
            new BackupWork.Settings(false, false, 0, LiveOptions.GUEST_TIMEOUT, false);
    static final int UNIT = 64 << 10;
    static final int SIZE = 6 * UNIT;
    static final Duration AWAIT_TIMEOUT = Duration.ofMinutes(1);

    final Graph graph = new Graph();
    final byte[] expected = new byte[SIZE];
    final ReadyListener listener = new ReadyListener();
    FaultDevice source;
    FaultDevice target;
    Duration timeout = AWAIT_TIMEOUT;

    @SuppressWarnings("NullAway.Init") // job() makes it
    Node disk;

    @SuppressWarnings("NullAway.Init") // job() makes it
    Node copy;

    @SuppressWarnings("NullAway.Init") // job() makes it
    Gate guest;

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

    Node node(String name, BlockDevice device, Map<String, Gate> children) throws BlockException {
        Node node = new Node(name, "memory", "", device, children);
        graph.add(node);
        return node;
    }

    LiveJob job(JobType kind, JobTerms terms) throws BlockException {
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
                BackupWork backup = new BackupWork(options, disk, copy, BACKUP);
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

    LiveOptions options() {
        return new LiveOptions(graph, "j", LiveOptions.ALL, LiveOptions.Requests.near(1, 2), "", timeout);
    }

    static BufferOverlay overlay(Gate below, BlockDevice store) {
        return new BufferOverlay("overlay", below, store, UNIT, ByteBudget.unlimited());
    }

    /// A disk that fails to write its metadata on close.
    static final class FailsOnClose extends FilterDevice {
        FailsOnClose(BlockDevice disk) {
            super(new Gate(disk));
        }

        @Override
        public void close() throws BlockException {
            throw new BlockException(Kind.IO, "no table was written");
        }
    }

    static void awaitStatus(LiveJob job, Status... any) {
        Set<Status> wanted = EnumSet.copyOf(Arrays.asList(any));
        await().atMost(AWAIT_TIMEOUT).until(() -> wanted.contains(job.status()));
    }

    static JobTerms onError(OnError what) {
        return new JobTerms(true, false, 0, what, what, null);
    }

    static JobTerms waiting() {
        return new JobTerms(false, false, 0, OnError.REPORT, OnError.REPORT, null);
    }

    static byte[] bytes(Gate device) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        device.read(0, bytes);
        return bytes.array();
    }

    /// @param held keeps the job from being ready
    static void driveTo(LiveJob job, Status snapshot, FaultDevice.Rule held) throws BlockException {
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
}
