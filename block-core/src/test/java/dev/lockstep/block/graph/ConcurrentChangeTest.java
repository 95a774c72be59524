package dev.lockstep.block.graph;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.memory.NullDevice;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;

/// Tests that two changes to one chain are mutually exclusive, even while one of them reopens a node.
class ConcurrentChangeTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final Graph graph = new Graph();

    @Test
    void a_child_cannot_be_changed_while_its_parent_is_being_reopened() throws Exception {
        Node disk = add("disk");
        Node top = add("top", disk);
        List<Boolean> changeable = new ArrayList<>();
        Change.Opening opening = () -> {
            changeable.add(isChangeableByAnotherThread(disk));
            return add("top", disk);
        };
        try (Change change = graph.change(TIMEOUT, top)) {
            Node _ = change.reopen(top, opening, opening);
            change.commit();
        }
        assertEquals(List.of(false), changeable);
        assertTrue(isChangeableByAnotherThread(disk));
    }

    @Test
    void a_node_that_a_nested_change_reopened_stays_reserved_for_the_outer_change() throws Exception {
        Node disk = add("disk");
        try (Change _ = graph.change(TIMEOUT, disk)) {
            Node reopened;
            try (Change inner = graph.change(TIMEOUT, disk)) {
                reopened = inner.reopen(disk, () -> add("disk"), () -> add("disk"));
                inner.commit();
            }
            assertFalse(isChangeableByAnotherThread(reopened));
        }
    }

    private Node add(String name, Node... child) throws BlockException {
        Map<String, Gate> children = child.length == 0 ? Map.of() : Map.of("backing", graph.connect(child[0], true));
        Node node = new Node(name, "null-co", "", new NullDevice(4096, Duration.ZERO, true), children);
        graph.add(node);
        return node;
    }

    private boolean isChangeableByAnotherThread(Node node) {
        return CompletableFuture.supplyAsync(() -> {
                    try (Change _ = graph.change(Duration.ZERO, node)) {
                        return true;
                    } catch (BlockException e) {
                        assertEquals(Kind.TIMEOUT, e.kind());
                        return false;
                    }
                })
                .join();
    }
}
