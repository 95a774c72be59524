package dev.lockstep.block.graph;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.filter.throttle.ThrottleOpener;
import dev.lockstep.block.graph.Access.Changes;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.OwnedChildren;
import dev.lockstep.block.quorum.QuorumChild;
import dev.lockstep.block.quorum.QuorumDevice;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class ChangeTest {
    private static final int SIZE = 1 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    @SuppressWarnings("NullAway.Init")
    private Path directory;

    private final Graph graph = new Graph();
    private final Registry registry = Registry.ofCore();

    /// Opens a node as a monitor does: it stays until it is removed.
    private Node open(String... pairs) throws BlockException {
        Options options = Options.EMPTY;
        for (String pair : pairs) {
            int equals = pair.indexOf('=');
            options = options.with(pair.substring(0, equals), pair.substring(equals + 1));
        }
        Opened opened = registry.open(graph, options, Inherited.NOTHING);
        Node root = opened.root();
        opened.leaveToGraph();
        return root;
    }

    private String file(String name) throws Exception {
        Path path = directory.resolve(name);
        try (RandomAccessFile file = new RandomAccessFile(path.toFile(), "rw")) {
            file.setLength(SIZE);
        }
        return path.toString();
    }

    @Test
    void a_change_to_a_removed_node_is_retryable() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        graph.remove(disk);
        BlockException e = assertThrows(BlockException.class, () -> graph.change(Duration.ofSeconds(1), disk));
        assertEquals(Kind.GONE, e.kind());
    }

    @Test
    void a_write_permission_conflict_is_rejected_naming_both_users() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Access alone = new Access(false, Access.Sharing.NOBODY);
        Gate first = graph.connect(disk, "export 'a'", Access.shared(false));
        Gate second = graph.connect(disk, "export 'b'", Access.shared(false));
        BlockException e = assertThrows(BlockException.class, () -> graph.connect(disk, "format 'c'", alone));
        assertTrue(e.getMessage().contains("node 'disk'"), e::getMessage);
        assertTrue(e.getMessage().contains("export 'a'") || e.getMessage().contains("export 'b'"));
        assertTrue(e.getMessage().contains("format 'c'"), e::getMessage);
        graph.disconnect(first);
        graph.disconnect(second);
        graph.disconnect(graph.connect(disk, "format 'c'", alone));
    }

    @Test
    void a_filter_inherits_the_permissions_of_its_users() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Node one = open("driver=raw", "node-name=one", "file=disk");
        Node _ = open("driver=copy-on-read", "node-name=two", "file=disk");
        Access alone = new Access(true, Access.Sharing.NOBODY);
        Gate reader = graph.connect(disk, "a format", alone);
        graph.disconnect(graph.connect(one, "export 'r'", Access.shared(true)));
        BlockDeviceContract.assertKind(Kind.DENIED, () -> graph.connect(one, "export 'w'", Access.shared(false)));
        graph.disconnect(reader);
        graph.disconnect(graph.connect(one, "export 'w'", Access.shared(false)));
    }

    @Test
    void implicit_nodes_close_with_their_last_user() throws Exception {
        String path = file("disk");
        Node raw = open("driver=raw", "node-name=r", "file.driver=file", "file.filename=" + path);
        assertEquals(2, graph.nodes().size());
        graph.remove(raw);
        assertEquals(List.of(), graph.nodes());
        graph.remove(open("driver=file", "node-name=again", "filename=" + path));
    }

    @Test
    void a_change_that_cannot_drain_names_the_node_and_changes_nothing() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Gate below = graph.connect(disk, false);
        FaultDevice faults = new FaultDevice(below);
        Node slow = new Node("slow", "fault", "", faults, Map.of("file", below));
        graph.add(slow);
        Node top = open("driver=raw", "node-name=top", "file=slow");
        Gate root = graph.connect(top, false);
        Gate reader = graph.connect(disk, true);
        Node other = open("driver=memory", "node-name=other", "size=1M");
        var held = faults.add(Fault.hold());
        Thread flusher = Thread.startVirtualThread(() -> assertDrained(root));
        await().until(() -> held.hits() == 1);
        BlockException e = assertThrows(
                BlockException.class,
                () -> graph.change(Duration.ofMillis(50), disk).close());
        assertEquals(Kind.TIMEOUT, e.kind());
        assertTrue(e.getMessage().contains("'slow'"), e::getMessage);
        assertTrue(reader.readNow(0, ByteBuffer.allocate(1)));

        Thread waiting = Thread.startVirtualThread(() -> {
            try (var _ = assertDoesNotThrow(() -> graph.change(Duration.ofMinutes(1), disk))) {
                assertEquals(0, root.inFlight());
            }
        });
        await().until(() -> !reader.readNow(0, ByteBuffer.allocate(1)));
        graph.change(TIMEOUT, other).close();
        assertEquals(4, graph.nodes().size());
        BlockDeviceContract.assertKind(
                Kind.TIMEOUT, () -> graph.change(Duration.ofMillis(10), top).close());
        held.remove();
        assertTrue(flusher.join(TIMEOUT));
        assertTrue(waiting.join(TIMEOUT));
    }

    @Test
    void a_throttle_does_not_delay_a_change() throws Exception {
        ThrottleGroup group = new ThrottleGroup(limits(1));
        Registry throttling = registry.with("throttle", new ThrottleOpener(_ -> group));
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Opened opened = throttling.open(
                graph,
                Options.EMPTY
                        .with("driver", "throttle")
                        .with("node-name", "slow")
                        .with("throttle-group", "t")
                        .with("file", "disk"),
                Inherited.NOTHING);
        Gate root = graph.connect(opened.root(), false);
        Thread reader = Thread.startVirtualThread(() -> {
            for (int index = 0; index < 50; index++) {
                assertRead(root);
            }
        });
        await().until(() -> root.inFlight() > 0);
        for (int round = 0; round < 20; round++) {
            graph.change(TIMEOUT, disk).close();
        }
        group.limit(limits(0));
        assertTrue(reader.join(TIMEOUT));
    }

    private static Limits limits(long bytes) throws BlockException {
        return ThrottleOpener.limits(
                new OptionReader("limits", Options.EMPTY.with("bps-total", Long.toString(bytes))), "");
    }

    private static void assertRead(Gate root) {
        try {
            root.read(0, ByteBuffer.allocate(100));
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
    }

    private static void assertDrained(Gate root) {
        try {
            root.flush();
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
    }

    @Test
    void an_uncommitted_change_is_rolled_back() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Gate root = graph.connect(disk, false);
        Node filter = open("driver=raw", "node-name=filter", "file=disk");
        try (Change change = graph.change(TIMEOUT, disk, filter)) {
            change.replace(disk, filter);
            assertEquals(filter, graph.target(root));
        }
        assertEquals(disk, graph.target(root));
        assertEquals(disk, graph.target(Objects.requireNonNull(filter.children().get("file"))));
        Node small = open("driver=memory", "node-name=small", "size=1K");
        try (Change change = graph.change(TIMEOUT, disk, small)) {
            BlockDeviceContract.assertKind(Kind.INVALID, () -> change.replace(disk, small));
        }
        assertEquals(disk, graph.target(root));
    }

    @Test
    void each_step_is_rolled_back_even_if_another_rollback_fails() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Gate root = graph.connect(disk, false);
        Node filter = open("driver=raw", "node-name=filter", "file=disk");
        BlockException first = new BlockException(Kind.IO, "the first");
        Change change = graph.change(TIMEOUT, disk, filter);
        change.keep(filter);
        change.replace(disk, filter);
        change.orElse(() -> {
            throw new IllegalStateException("the second");
        });
        change.orElse(() -> {
            throw first;
        });
        assertEquals(
                first, assertThrows(UncheckedIOException.class, change::close).getCause());
        assertEquals("the second", first.getSuppressed()[0].getMessage());
        assertEquals(disk, graph.target(root));
        root.flush();
        graph.remove(filter);
    }

    @Test
    void a_failed_reopen_leaves_the_node_unchanged() throws Exception {
        String path = file("disk");
        Node disk = open("driver=file", "node-name=disk", "filename=" + path, "read-only=on");
        Gate root = graph.connect(disk, false);
        assertTrue(root.capabilities().readOnly());
        try (Change change = graph.change(TIMEOUT, disk)) {
            Change.Opening writable = () -> open("driver=file", "node-name=disk", "filename=" + path);
            disk = change.reopen(disk, writable, writable);
            change.commit();
        }
        root.write(5, ByteBuffer.wrap(new byte[] {7}), WriteFlag.NONE);
        Node before = disk;
        try (Change change = graph.change(TIMEOUT, before)) {
            BlockDeviceContract.assertKind(
                    Kind.INVALID,
                    () -> change.reopen(
                            before,
                            () -> open("driver=memory", "node-name=disk", "size=1K"),
                            () -> open("driver=file", "node-name=disk", "filename=" + path)));
        }
        root.write(6, ByteBuffer.wrap(new byte[] {8}), WriteFlag.NONE);
        assertEquals(7, DiskModel.read(root, 0, 8)[5]);
        assertEquals(1, graph.nodes().size());
        assertEquals("file", Objects.requireNonNull(graph.node("disk")).driver());
    }

    @Test
    void a_user_can_allow_only_filter_changes_or_no_changes() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Node pair = open("driver=raw", "node-name=pair", "file=disk");
        Node filter = open("driver=raw", "node-name=filter", "file=pair");
        Node other = open("driver=memory", "node-name=other", "size=1M");
        Gate edge = graph.connect(pair, "the guest", new Access(false, Sharing.NOBODY, Changes.NONE));
        for (Node kept : List.of(pair, disk)) {
            assertKept(() -> graph.change(TIMEOUT, kept));
        }
        graph.change(TIMEOUT, filter).close();

        graph.allow(edge, Changes.FILTERS);
        assertKept(() -> graph.change(TIMEOUT, disk));
        assertKept(() -> replace(pair, other));
        replace(pair, filter);
        assertEquals(filter, graph.target(edge));
        assertKept(() -> replace(filter, other));
        assertKept(() -> replace(pair, other));
        assertEquals(filter, graph.target(edge));
        replace(filter, pair);
        edge.flush();
        graph.disconnect(edge);
        replace(pair, other);
    }

    private static void assertKept(Executable change) {
        BlockException e = assertThrows(BlockException.class, change);
        assertEquals(Kind.DENIED, e.kind());
        assertTrue(e.getMessage().startsWith("the guest "), e::getMessage);
        assertTrue(e.getMessage().contains("node 'pair'"), e::getMessage);
    }

    @Test
    void a_failed_node_is_reopened_below_a_waiting_request() throws Exception {
        String path = file("disk");
        Node disk = open("driver=file", "node-name=disk", "filename=" + path);
        Gate edge = graph.connect(disk, "up", new Access(false, Sharing.NOBODY, Changes.NONE));
        CountDownLatch renewed = new CountDownLatch(1);
        BlockDevice blocking = new FilterDevice(edge) {
            @Override
            public void flush() throws BlockException {
                try {
                    assertTrue(renewed.await(1, TimeUnit.MINUTES));
                } catch (InterruptedException e) {
                    throw new IllegalStateException(e);
                }
                child.flush();
            }
        };
        graph.add(new Node("up", "patient", path, blocking, Map.of("file", edge)));
        Gate root = graph.connect(Objects.requireNonNull(graph.node("up")), false);
        root.write(0, ByteBuffer.wrap(new byte[] {7}), WriteFlag.NONE);
        BlockDeviceContract.runAll(2, worker -> {
            if (worker == 0) {
                root.flush();
                return;
            }
            await().until(() -> root.inFlight() == 1);
            BlockDeviceContract.assertKind(
                    Kind.INVALID, () -> graph.renew(disk, () -> open("driver=none", "node-name=disk")));
            assertThrows(BlockException.class, () -> DiskModel.read(root, 0, 1));
            graph.renew(disk, () -> open("driver=file", "node-name=disk", "filename=" + path));
            renewed.countDown();
        });
        assertEquals(7, DiskModel.read(root, 0, 1)[0]);
        assertEquals(2, graph.nodes().size());
    }

    @Test
    void a_failed_node_is_reopened_after_a_successor_of_another_size_was_rejected() throws Exception {
        String path = file("disk");
        Change.Opening opening = () -> open("driver=file", "node-name=disk", "filename=" + path);
        Node disk = opening.open();
        Gate edge = graph.connect(disk, false);
        Files.write(Path.of(path), new byte[512]);
        BlockDeviceContract.assertKind(Kind.INVALID, () -> graph.renew(disk, opening));
        assertEquals(List.of(disk), graph.nodes());

        String _ = file("disk");
        graph.renew(disk, opening);

        assertEquals(0, DiskModel.read(edge, SIZE - 1, 1)[0]);
    }

    @Test
    void children_can_be_added_and_removed_but_cannot_form_a_cycle() throws Exception {
        Node disk = open("driver=memory", "node-name=disk", "size=1M");
        Node raw = open("driver=raw", "node-name=raw", "file=disk");
        Gate up = graph.connect(raw, true);
        Gate more = graph.connect(disk, true);
        try (Change change = graph.change(TIMEOUT, disk)) {
            BlockDeviceContract.assertKind(Kind.INVALID, () -> change.addChild(disk, "up", up));
        }
        try (Change change = graph.change(TIMEOUT, raw)) {
            change.addChild(raw, "log", more);
            change.commit();
        }
        assertEquals(more, raw.children().get("log"));
        try (Change change = graph.change(TIMEOUT, raw)) {
            assertEquals(more, change.removeChild(raw, "log"));
        }
        assertEquals(more, raw.children().get("log"), "it was not committed");
        try (Change change = graph.change(TIMEOUT, raw)) {
            graph.disconnect(change.removeChild(raw, "log"));
            change.commit();
        }
        assertNull(raw.children().get("log"));
    }

    /// No data from four concurrent writers is lost while the graph changes below them.
    @Test
    void no_request_is_lost_while_the_graph_changes_at_random() throws Exception {
        Random random = new Random(Seeds.next("ChangeTest"));
        String path = file("disk");
        Node mirror = open("driver=memory", "node-name=mirror", "size=1M");
        Node _ = open("driver=file", "node-name=disk", "filename=" + path);
        Node quorum = open("driver=quorum", "node-name=quorum", "vote-threshold=1", "children.0=disk");
        Gate root = graph.connect(quorum, "the test", Access.shared(false));
        AtomicBoolean running = new AtomicBoolean(true);
        List<String> history = new ArrayList<>();
        BlockDeviceContract.runAll(5, worker -> {
            try {
                if (worker == 0) {
                    for (int step = 0; step < 150; step++) {
                        change(random, path, quorum, mirror, history);
                    }
                } else {
                    writeAndVerify(root, worker, running);
                }
            } finally {
                running.set(false);
            }
        });
        assertFalse(history.isEmpty());
    }

    private static void writeAndVerify(Gate root, int worker, AtomicBoolean running) throws BlockException {
        int stripe = SIZE / 4;
        byte value = (byte) worker;
        while (running.get()) {
            value = (byte) (value + 4);
            byte[] bytes = new byte[4096];
            Arrays.fill(bytes, value);
            int at = (worker - 1) * stripe + (value & 31) * 4096;
            root.write(at, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            if ((value & 15) == 0) {
                root.flush();
            }
            assertEquals(value, DiskModel.read(root, at, 4096)[4095]);
        }
    }

    private void change(Random random, String path, Node quorum, Node mirror, List<String> history) throws Exception {
        int kind = random.nextInt(4);
        history.add(Integer.toString(kind));
        Node disk = Objects.requireNonNull(graph.node("disk"));
        Node filter = graph.node("filter");
        switch (kind) {
            case 0 -> reopen(disk, path, random.nextBoolean());
            case 1 -> {
                if (filter == null) {
                    Node made = open("driver=raw", "node-name=filter", "file=disk");
                    replace(disk, made);
                }
            }
            case 2 -> {
                if (filter != null) {
                    replace(filter, disk);
                    graph.remove(filter);
                }
            }
            default -> mirrorOrNot(quorum, mirror);
        }
    }

    private void replace(Node before, Node after) throws BlockException {
        try (Change change = graph.change(TIMEOUT, before, after)) {
            change.replace(before, after);
            change.commit();
        }
    }

    private void reopen(Node disk, String path, boolean unmap) throws BlockException {
        Change.Opening opening = () ->
                open("driver=file", "node-name=disk", "filename=" + path, "discard=" + (unmap ? "unmap" : "ignore"));
        try (Change change = graph.change(TIMEOUT, disk)) {
            Node _ = change.reopen(disk, opening, opening);
            change.commit();
        }
    }

    /// Adds or removes a second copy. It only receives writes, because reads use the first child that agrees.
    private void mirrorOrNot(Node quorum, Node mirror) throws BlockException {
        QuorumDevice device = (QuorumDevice) quorum.bare();
        try (Change change = graph.change(TIMEOUT, quorum)) {
            if (device.children().size() == 1) {
                Gate edge = graph.connect(mirror, "the quorum", Access.shared(false));
                device.add(OwnedChildren.of(new QuorumChild("children.1", edge)));
                change.addChild(quorum, "children.1", edge);
            } else {
                device.removeChild("children.1");
                graph.disconnect(change.removeChild(quorum, "children.1"));
            }
            change.commit();
        }
    }
}
