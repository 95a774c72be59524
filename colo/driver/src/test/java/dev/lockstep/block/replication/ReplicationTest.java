package dev.lockstep.block.replication;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that the secondary's guest sees the checkpoint plus its own writes regardless of the primary's
/// writes, and keeps running through a failover.
class ReplicationTest {
    /// The bytes that guests use, spanning several copy requests. The rest of the disk needs one more
    /// request.
    private static final int USED = 2 << 20;

    private static final int SIZE = USED + 512;
    private static final Registry DRIVERS = Registry.ofCore().with("replication", ReplicationOpener::read);

    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    private final Random random = new Random(Seeds.next("ReplicationTest"));
    private final Graph graph = new Graph();
    private final Replication replication = new Replication(graph, graph::node, _ -> {});
    private final MemoryDevice memory = new MemoryDevice(SIZE);
    private final FaultDevice disk = new FaultDevice(new Gate(memory));
    private Gate primary = Gate.readOnly(memory);

    /// Issues I/O to a disk and tracks the expected contents.
    private final class User {
        private final Random choice = new Random(random.nextLong());
        private final Gate gate;
        private final AtomicReference<Throwable> failure = new AtomicReference<>();
        private final Thread thread = Thread.ofVirtual().unstarted(this::use);
        private final DiskModel model;
        private final AtomicInteger steps = new AtomicInteger();
        private volatile boolean ended;

        User(Gate gate) throws BlockException {
            this.gate = gate;
            model = new DiskModel(DiskModel.read(gate, 0, SIZE));
            thread.start();
        }

        private void use() {
            try {
                while (!ended) {
                    step();
                    steps.incrementAndGet();
                }
            } catch (BlockException | AssertionError e) {
                failure.set(e);
            }
        }

        private void step() throws BlockException {
            int length = 1 + choice.nextInt(100_000);
            int offset = choice.nextInt(USED - length);
            byte[] bytes = new byte[length];
            switch (choice.nextInt(8)) {
                case 0, 1, 2 -> {
                    choice.nextBytes(bytes);
                    gate.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                    model.write(offset, bytes, false);
                }
                case 3 -> {
                    gate.zero(offset, length, WriteFlag.UNMAP);
                    model.write(offset, bytes, false);
                }
                case 4 -> gate.flush();
                default -> model.check("read", offset, DiskModel.read(gate, offset, length));
            }
        }

        /// Waits for a few more operations to complete.
        void awaitProgress() {
            int before = steps.get();
            await().until(() -> steps.get() > before + 20 || failure.get() != null);
        }

        byte[] end() throws InterruptedException {
            ended = true;
            thread.join();
            assertNull(failure.get());
            return model.bytes(0, SIZE);
        }
    }

    @BeforeEach
    void makeDisks() throws Exception {
        byte[] bytes = new byte[SIZE];
        random.nextBytes(bytes);
        memory.write(0, ByteBuffer.wrap(bytes), WriteFlag.NONE);
        graph.add(new Node("disk", "memory", "", disk, Map.of()));
        createOverlays();
    }

    private void createOverlays() throws BlockException {
        for (String name : new String[] {"active", "hidden"}) {
            FileOptions path = FileOptions.of(directory.resolve(name));
            try (FileDevice file = FileDevice.create(path, 0)) {
                Qcow2Creator.create(new Gate(file), null, CreateOptions.of(SIZE));
            }
        }
    }

    private Node add(String... pairs) throws BlockException {
        Options options = Options.EMPTY;
        for (String pair : pairs) {
            int equals = pair.indexOf('=');
            options = options.with(
                    pair.substring(0, equals), pair.substring(equals + 1).replace("FOLDER", directory.toString()));
        }
        Opened opened = DRIVERS.open(graph, options, Inherited.NOTHING);
        Node root = opened.root();
        opened.leaveToGraph();
        return root;
    }

    private Node addSecondary() throws BlockException {
        return add(
                "driver=replication",
                "node-name=secondary",
                "mode=secondary",
                "top-id=top",
                "file.driver=qcow2",
                "file.file.driver=file",
                "file.file.filename=FOLDER/active",
                "file.backing.driver=qcow2",
                "file.backing.file.driver=file",
                "file.backing.file.filename=FOLDER/hidden",
                "file.backing.backing=disk");
    }

    /// Starts a secondary, and returns its guest's edge.
    private Gate start() throws BlockException {
        Node _ = addSecondary();
        Node top = add("driver=quorum", "node-name=top", "children.0=secondary");
        primary = connect("disk");
        Gate guest = graph.connect(top, "guest", Access.shared(false));
        assertKind(Kind.IO, () -> DiskModel.read(guest, 0, 512));
        assertTrue(String.valueOf(replication.problem()).contains("not been started"));
        replication.start(Mode.SECONDARY, false);
        assertNull(replication.problem());
        return guest;
    }

    private Gate connect(String name) throws BlockException {
        return graph.connect(node(name), "primary", Access.shared(false));
    }

    private static void assertKind(Kind kind, org.junit.jupiter.api.function.Executable request) {
        assertEquals(kind, assertThrows(BlockException.class, request).kind());
    }

    private Node node(String name) {
        return Objects.requireNonNull(graph.node(name), name);
    }

    /// Returns the child of the secondary's node.
    private Node below() {
        Gate file = Objects.requireNonNull(node("secondary").children().get("file"));
        return Objects.requireNonNull(graph.target(file));
    }

    private boolean isDirectlyOnDisk() {
        return below().equals(node("disk"));
    }

    @Test
    void a_guest_sees_the_checkpoint_and_its_own_writes_also_after_a_failover() throws Exception {
        Gate guest = start();
        for (int round = 0; round < 4; round++) {
            User there = new User(primary);
            User here = new User(guest);
            there.awaitProgress();
            here.awaitProgress();
            byte[] now = there.end();
            assertArrayEquals(here.end(), DiskModel.read(guest, 0, SIZE));
            assertArrayEquals(now, DiskModel.read(memory, 0, SIZE));
            replication.checkpoint();
            assertArrayEquals(now, DiskModel.read(guest, 0, SIZE));
        }
        User here = new User(guest);
        User there = new User(primary);
        here.awaitProgress();
        there.awaitProgress();
        disk.add(Fault.delay(Duration.ofMillis(1)).on(Operation.WRITE));
        replication.stop(true, false);
        here.awaitProgress();
        await().until(this::isDirectlyOnDisk);
        here.awaitProgress();
        byte[] expected = here.end();
        assertArrayEquals(expected, DiskModel.read(guest, 0, SIZE));
        assertArrayEquals(expected, DiskModel.read(memory, 0, SIZE));
        await().until(() -> there.failure.get() != null);
        assertKind(Kind.READ_ONLY, () -> primary.write(0, ByteBuffer.allocate(1), WriteFlag.NONE));
        assertNull(replication.problem());
        replication.start(Mode.PRIMARY, false);
        replication.checkpoint();
        replication.stop(false, false);
        assertArrayEquals(expected, DiskModel.read(guest, 0, SIZE));
    }

    @Test
    void a_failed_commit_keeps_the_images_and_can_be_retried() throws Exception {
        Gate guest = start();
        User here = new User(guest);
        here.awaitProgress();
        var broken = disk.add(Fault.error(Kind.IO).on(Operation.WRITE));
        replication.stop(true, false);
        await().until(() -> replication.problem() != null);
        here.awaitProgress();
        broken.remove();
        replication.stop(true, false);
        await().until(this::isDirectlyOnDisk);
        here.awaitProgress();
        assertArrayEquals(here.end(), DiskModel.read(memory, 0, SIZE));
        assertNull(replication.problem());
    }

    @Test
    void closing_the_images_during_a_commit_loses_no_data() throws Exception {
        Gate guest = start();
        guest.write(USED, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        User here = new User(guest);
        here.awaitProgress();
        var held = disk.add(Fault.hold().on(Operation.WRITE).in(USED, 1));
        replication.stop(true, false);
        here.awaitProgress();
        byte[] expected = here.end();
        guest.flush();
        Thread closing = Thread.startVirtualThread(replication::close);
        await().until(() -> closing.getState() == Thread.State.TIMED_WAITING);
        held.remove();
        closing.join();
        graph.disconnect(guest);
        graph.disconnect(primary);
        graph.remove(node("top"));
        graph.remove(node("secondary"));
        await().until(() -> graph.nodes().size() == 1);
        Node _ = addSecondary();
        assertArrayEquals(expected, DiskModel.read(below().device(), 0, SIZE));
    }

    @Test
    void a_stop_without_a_failover_leaves_the_primarys_data_on_the_disk() throws Exception {
        Gate guest = start();
        guest.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        primary.write(1, ByteBuffer.wrap(new byte[] {2}), WriteFlag.NONE);
        replication.stop(false, false);
        assertKind(Kind.INVALID, replication::checkpoint);
        assertArrayEquals(DiskModel.read(memory, 0, SIZE), DiskModel.read(guest, 0, SIZE));
        primary.write(1, ByteBuffer.wrap(new byte[] {3}), WriteFlag.NONE);
        replication.start(Mode.SECONDARY, false);
        primary.write(1, ByteBuffer.wrap(new byte[] {4}), WriteFlag.NONE);
        assertEquals(3, DiskModel.read(guest, 1, 1)[0]);
    }

    @Test
    @NeedsRoot
    void a_failover_succeeds_when_the_before_images_have_filled_their_file_system() throws Exception {
        Host.run("mount", "-t", "tmpfs", "-o", "size=2m", "lockstep-test", directory.toString());
        try {
            createOverlays();
            Gate guest = start();
            byte[] checkpoint = DiskModel.read(guest, 0, SIZE);
            primary.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            assertKind(Kind.NO_SPACE, () -> primary.write(0, ByteBuffer.allocate(USED), WriteFlag.NONE));
            assertThrows(IOException.class, () -> Files.write(directory.resolve("filler"), new byte[USED]));
            replication.stop(true, false);
            await().until(this::isDirectlyOnDisk);
            assertArrayEquals(checkpoint, DiskModel.read(memory, 0, SIZE));
        } finally {
            Host.run("umount", "--lazy", directory.toString());
        }
    }

    @Test
    void writes_during_the_check_of_a_replica_are_not_a_difference() throws Exception {
        MemoryDevice own = new MemoryDevice(SIZE);
        own.write(0, ByteBuffer.wrap(DiskModel.read(memory, 0, SIZE)), WriteFlag.NONE);
        graph.add(new Node("own", "memory", "", own, Map.of()));
        Node _ = add("driver=replication", "node-name=copy", "mode=primary", "file=disk");
        Node _ = add(
                "driver=quorum",
                "node-name=top",
                "vote-threshold=1",
                "read-pattern=fifo",
                "children.0=own",
                "children.1=copy");
        var held = disk.add(Fault.hold().on(Operation.READ));
        var start = new FutureTask<>(() -> {
            replication.start(Mode.PRIMARY, false);
            return true;
        });
        Thread.startVirtualThread(start);
        await().until(() -> held.hits() > 0);
        connect("top").write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        held.remove();
        assertTrue(start.get());
        assertNull(replication.problem());
        await().until(() -> ReplicationStatus.ofAll(graph).getFirst().isRedundant());
    }

    @Test
    void no_write_bypasses_the_copy_before_write_filter() throws Exception {
        Gate guest = start();
        byte[] checkpoint = DiskModel.read(guest, 0, SIZE);
        connect("disk").write(0, ByteBuffer.allocate(4096), WriteFlag.NONE);
        assertArrayEquals(new byte[4096], DiskModel.read(primary, 0, 4096));
        assertArrayEquals(checkpoint, DiskModel.read(guest, 0, SIZE));
    }

    @Test
    void a_primary_is_write_only_and_hides_failures_from_its_guest() throws Exception {
        Node node = add("driver=replication", "node-name=copy", "mode=primary", "file=disk");
        Gate copy = graph.connect(node, "quorum", Access.shared(false));
        assertKind(Kind.IO, () -> copy.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
        assertThrows(BlockException.class, () -> replication.start(Mode.SECONDARY, false));
        replication.start(Mode.PRIMARY, false);
        assertKind(Kind.IO, () -> DiskModel.read(copy, 0, 512));
        copy.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        assertEquals(0, DiskModel.read(memory, 0, 512)[0]);
        assertNull(replication.problem());
        disk.add(Fault.error(Kind.NO_SPACE));
        ByteBuffer source = ByteBuffer.allocate(512);
        copy.write(0, source, WriteFlag.NONE);
        assertEquals(0, source.remaining());
        copy.zero(0, 512, WriteFlag.NONE);
        copy.flush();
        assertNotNull(replication.problem());
        replication.checkpoint();
        replication.stop(false, false);
        assertKind(Kind.IO, () -> copy.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
    }

    @Test
    void an_invalid_configuration_is_rejected_before_anything_changes() throws Exception {
        assertThrows(BlockException.class, () -> add("driver=replication", "file=disk"));
        assertThrows(BlockException.class, () -> add("driver=replication", "mode=primary", "top-id=x", "file=disk"));
        assertThrows(BlockException.class, () -> add("driver=replication", "mode=secondary", "file=disk"));
        Node _ = add("driver=replication", "node-name=secondary", "mode=secondary", "top-id=secondary", "file=disk");
        BlockException bare = assertThrows(BlockException.class, () -> replication.start(Mode.SECONDARY, false));
        assertTrue(bare.getMessage().contains("'disk': it has no 'backing'"), bare.getMessage());
        graph.remove(node("secondary"));
        Node _ = addSecondary();
        BlockException missingTop = assertThrows(BlockException.class, () -> replication.start(Mode.SECONDARY, false));
        assertTrue(missingTop.getMessage().contains("top-id is 'top'"), missingTop.getMessage());
    }
}
