package dev.lockstep.block.graph;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.raw.RawDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

class GraphTest {
    private static final int SIZE = 1 << 16;

    private final Graph graph = new Graph();
    private final Node disk = add("disk", "memory", new MemoryDevice(SIZE));
    private final Gate edge = graph.connect(disk, false);
    private final Node raw = add("raw", "raw", RawDevice.whole(edge), edge);
    private final Gate root = graph.connect(raw, false);

    private Node add(String name, String driver, BlockDevice device, Gate... c) {
        try {
            Map<String, Gate> children = new LinkedHashMap<>();
            for (Gate child : c) {
                children.put("child" + children.size(), child);
            }
            Node node = new Node(name, driver, "", device, children);
            graph.add(node);
            return node;
        } catch (BlockException e) {
            throw new AssertionError(e);
        }
    }

    @Test
    void nodes_are_found_by_name_and_names_are_unique() {
        assertSame(raw, graph.node("raw"));
        assertNull(graph.node("none"));
        assertEquals(List.of(disk, raw), graph.nodes());
        assertEquals(raw, graph.target(root));
        BlockDeviceContract.assertKind(
                Kind.INVALID, () -> graph.add(new Node("raw", "memory", "", new MemoryDevice(1), Map.of())));
        assertNotEquals(graph.freshName(), graph.freshName());
    }

    @Test
    void draining_a_node_shuts_the_roots_above_it() throws Exception {
        try (var _ = drain(disk)) {
            assertFalse(root.readNow(0, ByteBuffer.allocate(1)));
            try (var _ = drain(raw)) {
                assertFalse(root.readNow(0, ByteBuffer.allocate(1)));
            }
            assertFalse(root.readNow(0, ByteBuffer.allocate(1)));
        }
        assertTrue(root.readNow(0, ByteBuffer.allocate(1)));
    }

    @Test
    void a_drain_blocks_changes_from_other_threads_but_not_queries() throws Exception {
        AtomicBoolean drained = new AtomicBoolean();
        Thread other;
        try (var _ = drain(disk)) {
            other = Thread.startVirtualThread(() -> {
                graph.nodes();
                try (var _ = drain(disk)) {
                    drained.set(true);
                }
            });
            assertFalse(other.join(Duration.ofMillis(20)));
        }
        assertTrue(other.join(Duration.ofMinutes(1)));
        assertTrue(drained.get());
    }

    @Test
    void a_filter_is_inserted_and_removed_under_running_requests() throws Exception {
        Gate below = graph.connect(disk, false);
        FaultDevice faults = new FaultDevice(below);
        Node filter = add("filter", "fault", faults, below);
        AtomicBoolean running = new AtomicBoolean(true);
        BlockDeviceContract.runAll(5, worker -> {
            while (worker > 0 && running.get()) {
                root.write(worker, ByteBuffer.allocate(8), WriteFlag.NONE);
                // A virtual thread that never blocks does not release its carrier, and there are few
                // carriers.
                LockSupport.parkNanos(1);
            }
            for (int round = 0; worker == 0 && round < 300; round++) {
                replace(disk, filter);
                assertEquals(filter, graph.target(edge));
                assertEquals(disk, graph.target(below));
                replace(filter, disk);
            }
            running.set(false);
        });
        assertEquals(disk, graph.target(edge));
        graph.remove(filter);
        assertEquals(List.of(disk, raw), graph.nodes());
    }

    @Test
    void a_node_in_use_cannot_be_removed() throws Exception {
        BlockDeviceContract.assertKind(Kind.INVALID, () -> graph.remove(disk));
        BlockDeviceContract.assertKind(Kind.INVALID, () -> graph.remove(raw));
        graph.disconnect(root);
        graph.remove(raw);
        graph.remove(disk);
        assertEquals(List.of(), graph.nodes());
        assertThrows(BlockException.class, () -> graph.change(Duration.ofMinutes(1), disk));
    }

    @Test
    void disconnecting_drains_only_that_root() throws Exception {
        Gate below = graph.connect(disk, false);
        FaultDevice faults = new FaultDevice(below);
        Gate busy = graph.connect(add("slow", "fault", faults, below), false);
        var held = faults.add(Fault.hold());
        Thread flusher = Thread.startVirtualThread(() -> assertDoesNotFail(busy::flush));
        await().until(() -> held.hits() == 1);
        graph.disconnect(root);
        held.remove();
        assertTrue(flusher.join(Duration.ofMinutes(1)));
    }

    @Test
    void a_request_that_would_deadlock_on_itself_is_detected() {
        Requests reentrant = new Requests() {
            private final MemoryDevice memory = new MemoryDevice(SIZE);

            @Override
            public MemoryDevice memory() {
                return memory;
            }

            @Override
            public void serve() {
                drain(disk).close();
            }
        };
        Gate gate = graph.connect(add("selfish", "test", reentrant), false);
        assertThrows(AssertionError.class, gate::flush);
    }

    private static void assertDoesNotFail(BlockDeviceContract.Request request) {
        try {
            request.run();
        } catch (Exception e) {
            throw new AssertionError(e);
        }
    }

    private Change drain(Node node) {
        return assertDoesNotThrow(() -> graph.change(Duration.ofMinutes(1), node));
    }

    private void replace(Node before, Node after) throws BlockException {
        try (Change change = graph.change(Duration.ofMinutes(1), before, after)) {
            change.replace(before, after);
            change.commit();
        }
    }
}
