package dev.lockstep.metrics;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import io.prometheus.metrics.model.snapshots.GaugeSnapshot.GaugeDataPointSnapshot;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that each loss of a `replication` node's redundancy reaches the events, the metrics and the health check.
class ReplicationHealthTest {
    private static final int SIZE = 1 << 20;

    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
    private final Daemon daemon = new Daemon(monitor);
    private final ServerState server = new ServerState(monitor::execute);
    private final FaultDevice disk = new FaultDevice(new Gate(new MemoryDevice(SIZE)));
    private final FaultDevice link = new FaultDevice(new Gate(new MemoryDevice(SIZE)));

    /// Stands for an NBD client.
    private static final class Remote extends FilterDevice implements Abortable {
        private final AtomicLong reconnections = new AtomicLong();

        Remote(BlockDevice peer) {
            super(new Gate(peer));
        }

        @Override
        public void abort(BlockException cause) {}

        @Override
        public long reconnections() {
            return reconnections.get();
        }
    }

    @BeforeEach
    void addDisks() throws BlockException {
        daemon.graph().add(new Node("disk", "memory", "", disk, Map.of()));
        daemon.graph().add(new Node("link", "memory", "", link, Map.of()));
    }

    @AfterEach
    void close() throws IOException {
        try (monitor) {
            daemon.close();
        }
    }

    private void run(String command, String arguments) throws Exception {
        daemon.execute(command, KeyValues.parse(arguments));
    }

    private void addQuorum(String child) throws Exception {
        run("blockdev-add", "driver=quorum,node-name=top,vote-threshold=1,read-pattern=fifo,children.0=" + child);
    }

    private void addReplica(int timeoutSeconds) throws Exception {
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=link,timeout=" + timeoutSeconds);
        run("xen-set-replication", "enable=on,primary=on");
        run("x-blockdev-change", "parent=top,node=copy");
        awaitRedundancy();
    }

    private void awaitRedundancy() throws Exception {
        await().untilAsserted(() -> assertEquals(List.of(), server.failures()));
        assertEquals(1, gauge("redundant").getValue());
    }

    private Gate connect(String node) {
        return daemon.graph().connect(Objects.requireNonNull(daemon.graph().node(node)), false);
    }

    private void write(String node) throws BlockException {
        Gate edge = connect(node);
        try {
            edge.write(0, ByteBuffer.allocate(512).put(0, (byte) 1), Set.of(WriteFlag.FUA));
        } finally {
            daemon.graph().disconnect(edge);
        }
    }

    private GaugeDataPointSnapshot gauge(String name) throws Exception {
        return (GaugeDataPointSnapshot) new MonitorMetrics(server)
                .collect().stream()
                        .filter(it -> it.getMetadata().getName().equals("lockstep_replication_" + name))
                        .findFirst()
                        .orElseThrow()
                        .getDataPoints()
                        .getFirst();
    }

    private void assertReported(String state, String text) throws Exception {
        await().untilAsserted(() -> {
            var event = monitor.execute("query-recent-events", Json.object())
                    .findParents("redundant")
                    .getLast();
            assertEquals(state + " false", event.path("state").asString() + " " + event.path("redundant"));
        });
        assertEquals(state, gauge("state").getLabels().get("state"));
        assertEquals(0, gauge("redundant").getValue());
        await().until(() -> server.failures().toString(), failures -> failures.contains(text));
    }

    @Test
    void a_replica_that_hangs_is_reported_and_the_guest_continues() throws Exception {
        addQuorum("disk");
        addReplica(1);
        link.add(Fault.hold());
        write("top");
        assertReported("failed", "no response within 1 s");
        run("x-blockdev-change", "parent=top,child=children.1");
        run("blockdev-del", "node-name=copy");
        assertEquals(List.of(), server.failures());
    }

    @Test
    @Slow
    void an_idle_primary_detects_the_loss_of_its_replica() throws Exception {
        addQuorum("disk");
        addReplica(600);
        link.add(Fault.error(Kind.GONE));
        assertReported("failed", "the replica has failed");
    }

    @Test
    @Slow
    void the_guest_waits_for_the_primarys_own_disk_beyond_the_time_outs() throws Exception {
        addQuorum("disk,io-timeout=1");
        addReplica(1);
        var hang = disk.add(Fault.hold());
        var request = new FutureTask<>(() -> {
            write("top");
            return true;
        });
        try {
            assertFalse(Thread.startVirtualThread(request).join(Duration.ofSeconds(3)));
        } finally {
            hang.remove();
        }
        assertTrue(request.get());
        assertEquals(1, DiskModel.read(disk, 0, 1)[0]);
    }

    @Test
    void a_rotten_block_reaches_the_guest_and_is_reported_when_the_replica_joins_again() throws Exception {
        addQuorum("disk");
        addReplica(600);
        write("top");
        disk.write(0, ByteBuffer.wrap(new byte[] {9}), WriteFlag.NONE);
        Gate guest = connect("top");
        assertEquals(9, DiskModel.read(guest, 0, 1)[0]);
        daemon.graph().disconnect(guest);
        run("x-blockdev-change", "parent=top,child=children.1");
        run("x-blockdev-change", "parent=top,node=copy");
        assertReported("running", "differs");
    }

    @Test
    void a_replica_that_was_removed_is_reported_after_its_return() throws Exception {
        addQuorum("disk");
        addReplica(600);
        run("x-blockdev-change", "parent=top,child=children.1");
        assertReported("running", "was removed");
        run("x-blockdev-change", "parent=top,node=copy");
        awaitRedundancy();
        run("x-blockdev-change", "parent=top,child=children.1");
        write("top");
        run("x-blockdev-change", "parent=top,node=copy");
        assertReported("running", "differs");
    }

    @Test
    void a_replica_that_missed_a_write_before_the_start_is_reported_until_it_is_equal() throws Exception {
        addQuorum("disk");
        write("top");
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=link");
        run("xen-set-replication", "enable=on,primary=on");
        run("x-blockdev-change", "parent=top,node=copy");
        assertReported("running", "differs");
        write("top");
        awaitRedundancy();
    }

    private String problem() throws Exception {
        return monitor.execute("query-xen-replication-status", Json.object())
                .path("desc")
                .asString();
    }

    @Test
    void a_replica_that_receives_no_writes_prevents_the_checkpoint() throws Exception {
        addQuorum("disk");
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=link");
        run("xen-set-replication", "enable=on,primary=on");
        assertTrue(problem().contains("is in no quorum"), problem());
        run("x-blockdev-change", "parent=top,node=copy");
        awaitRedundancy();
        assertEquals("", problem());
        run("xen-set-replication", "enable=off,primary=on");
        assertTrue(problem().contains("is stopped"), problem());
    }

    @Test
    void the_first_comparison_is_not_reported_as_an_error() throws Exception {
        addQuorum("disk");
        write("top");
        write("link");
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=link");
        run("xen-set-replication", "enable=on,primary=on");
        var slow = link.add(Fault.hold().on(Fault.Operation.READ));
        var join = new FutureTask<>(() -> {
            run("x-blockdev-change", "parent=top,node=copy");
            return true;
        });
        Thread.startVirtualThread(join);
        try {
            await().until(() -> slow.hits() > 0);
            assertEquals("", problem());
        } finally {
            slow.remove();
        }
        assertTrue(join.get());
        awaitRedundancy();
        assertEquals("", problem());
    }

    /// The disk of a QEMU secondary's guest accepts writes, and loses them at the next checkpoint.
    @Test
    @Slow
    void a_replica_that_discards_an_acknowledged_write_is_reported() throws Exception {
        addQuorum("disk");
        addReplica(600);
        write("top");
        link.zero(0, SIZE, WriteFlag.NONE);
        assertReported("running", "differs");
        assertFalse(problem().isEmpty());
    }

    @Test
    @Slow
    void a_block_that_the_guest_changes_and_restores_while_it_is_read_back_is_not_a_lost_write() throws Exception {
        var changed = new AtomicReference<FaultDevice.Rule>();
        addQuorum("disk");
        Gate guest = connect("top");
        var racing = new FilterDevice(new Gate(link)) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                if (offset == 0) {
                    super.read(offset, target);
                    return;
                }
                guest.write(offset, ByteBuffer.wrap(new byte[] {2}), WriteFlag.NONE);
                super.read(offset, target);
                guest.write(offset, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
                changed.set(link.add(Fault.hold().on(Fault.Operation.READ)));
            }
        };
        daemon.graph().add(new Node("racing", "memory", "", racing, Map.of()));
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=racing");
        run("xen-set-replication", "enable=on,primary=on");
        run("x-blockdev-change", "parent=top,node=copy");
        awaitRedundancy();
        guest.write(4096, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        var next = Objects.requireNonNull(await().until(changed::get, rule -> rule != null && rule.hits() > 0));
        try {
            assertEquals("", problem());
        } finally {
            next.remove();
            daemon.graph().disconnect(guest);
        }
    }

    @Test
    void a_replica_is_compared_again_after_a_reconnect() throws Exception {
        Remote remote = new Remote(link);
        daemon.graph().add(new Node("remote", "memory", "", remote, Map.of()));
        addQuorum("disk");
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=remote");
        run("xen-set-replication", "enable=on,primary=on");
        run("x-blockdev-change", "parent=top,node=copy");
        write("top");
        awaitRedundancy();
        remote.reconnections.incrementAndGet();
        await().until(this::problem, String::isEmpty);
        awaitRedundancy();
        link.zero(0, SIZE, WriteFlag.NONE);
        remote.reconnections.incrementAndGet();
        assertFalse(problem().isEmpty());
        assertReported("running", "differs");
    }

    @Test
    void a_larger_replica_is_redundant_and_cannot_become_the_only_child() throws Exception {
        daemon.graph().add(new Node("large", "memory", "", new Remote(new MemoryDevice(2 * SIZE)), Map.of()));
        addQuorum("disk");
        run("blockdev-add", "driver=replication,node-name=copy,mode=primary,file=large");
        run("xen-set-replication", "enable=on,primary=on");
        run("x-blockdev-change", "parent=top,node=copy");
        awaitRedundancy();
        var refusal = assertThrows(IOException.class, () -> run("x-blockdev-change", "parent=top,child=children.0"));
        assertTrue(String.valueOf(refusal.getMessage()).contains("write-only"), refusal::toString);
        write("top");
    }

    @Test
    void a_stop_and_a_start_do_not_hide_a_missed_write() throws Exception {
        addQuorum("disk");
        addReplica(600);
        var full = link.add(Fault.error(Kind.NO_SPACE));
        write("top");
        full.remove();
        run("xen-set-replication", "enable=off,primary=on");
        run("xen-set-replication", "enable=on,primary=on");
        assertReported("running", "differs");
    }

    @Test
    void a_secondary_is_reported_from_its_failure_until_it_has_a_replica(@TempDir Path directory) throws Exception {
        String backing = "disk";
        for (String name : List.of("hidden", "active")) {
            try (FileDevice file = FileDevice.create(FileOptions.of(directory.resolve(name)), 0)) {
                Qcow2Creator.create(new Gate(file), null, CreateOptions.of(SIZE));
            }
            run(
                    "blockdev-add",
                    "driver=qcow2,node-name=%s,file.driver=file,file.filename=%s,backing=%s"
                            .formatted(name, directory.resolve(name), backing));
            backing = name;
        }
        run("blockdev-add", "driver=replication,node-name=replica,mode=secondary,top-id=top,file=active");
        addQuorum("replica");
        run("xen-set-replication", "enable=on,primary=off");
        assertEquals("secondary", gauge("mode").getLabels().get("mode"));
        write("top");
        write("link");
        var full = disk.add(Fault.error(Kind.NO_SPACE).on(Fault.Operation.WRITE));
        assertThrows(BlockException.class, () -> write("disk"));
        assertReported("failed", "has missed a write");

        run("xen-set-replication", "enable=off,primary=off,failover=on");
        assertReported("commit-failed", "repeat the failover");
        Path copy = Files.copy(directory.resolve("active"), directory.resolve("copy"));
        run("blockdev-add", "driver=file,node-name=used,filename=" + copy);
        run("blockdev-create", "job-id=create,options.driver=qcow2,options.file=used,options.size=512");
        String jobs = await().until(() -> server.list("query-jobs").toString(), all -> all.contains("concluded"));
        assertTrue(jobs.contains("the only copy"), jobs);
        full.remove();
        run("xen-set-replication", "enable=off,primary=off,failover=on");
        assertReported("committed", "has no replica");
        assertEquals(64 << 10, gauge("commit_done_bytes").getValue());
        assertEquals(64 << 10, gauge("commit_total_bytes").getValue());
        addReplica(600);
    }
}
