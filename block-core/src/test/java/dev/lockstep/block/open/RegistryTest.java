package dev.lockstep.block.open;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that an option tree opens as devices or fails with an error that names the invalid key.
class RegistryTest {
    @TempDir
    Path directory;

    private final Graph graph = new Graph();
    private final Registry registry = Registry.ofCore();
    private Path disk;

    @BeforeEach
    void makeDisk() throws IOException {
        disk = directory.resolve("d");
        byte[] bytes = new byte[4096];
        bytes[1024] = 7;
        Files.write(disk, bytes);
    }

    @Test
    void a_window_of_a_file_is_two_named_nodes_and_an_edge() throws BlockException {
        Options tree = tree("driver=raw", "node-name=top", "offset=1K", "size=0x200", "file.driver=file")
                .with("file.filename", disk.toString());
        try (Opened opened = registry.open(graph, tree, Inherited.NOTHING)) {
            assertEquals("top", opened.root().name());
            assertEquals(
                    List.of("file", "raw"),
                    graph.nodes().stream().map(Node::driver).toList());
            assertEquals(512, opened.root().device().size());
            ByteBuffer first = ByteBuffer.allocate(1);
            opened.root().device().read(0, first);
            assertArrayEquals(new byte[] {7}, first.array());
        }
        assertEquals(List.of(), graph.nodes());
    }

    @Test
    void a_child_can_reference_an_open_node() throws BlockException {
        try (Opened base = registry.open(graph, tree("driver=memory", "size=1M", "node-name=m"), Inherited.NOTHING)) {
            try (Opened above = registry.open(graph, tree("driver=raw", "file=m"), Inherited.NOTHING)) {
                assertEquals(1 << 20, above.root().device().size());
                assertThrows(BlockException.class, base::close, "in use");
            }
            assertNotNull(graph.node("m"));
        }
        assertRefused("there is no node 'm'", "driver=raw", "file=m");
    }

    @Test
    void an_invalid_option_is_reported_by_its_dotted_key_before_anything_is_opened() {
        assertRefused("'driver' is missing", "size=1");
        assertRefused("'file.driver' is missing", "driver=raw", "file.filename=x");
        assertRefused("unknown driver 'bogus'; the available drivers are compress, copy-on-read,", "driver=bogus");
        assertRefused("does not support the option 'bogus'", "driver=null-co", "bogus=1");
        assertRefused(
                "does not support the option 'file.cache.dirct'",
                "driver=raw",
                "file.driver=null-co",
                "file.cache.dirct=on");
        assertRefused("Parameter 'filename' is missing", "driver=file");
        assertRefused("the driver 'raw' requires the child 'file'", "driver=raw");
        assertRefused("'size': 'x' is not a size", "driver=null-co", "size=x");
        assertRefused("'latency-ns': '-1' is not a number", "driver=null-co", "latency-ns=-1");
        assertRefused("'read-only' is 'maybe'", "driver=null-co", "read-only=maybe");
        assertRefused("write off or on or unmap", "driver=null-co", "detect-zeroes=x");
        assertRefused("without setting discard", "driver=null-co", "detect-zeroes=unmap");
        assertRefused("aio=native requires cache.direct", "driver=file", "filename=x", "aio=native");
        assertRefused("'cache' is a group", "driver=null-co", "cache=none");
    }

    @Test
    void nothing_stays_open_when_a_device_above_cannot_be_opened() throws BlockException {
        Options tree = tree("driver=raw", "offset=1M", "file.driver=file").with("file.filename", disk.toString());
        BlockException refused =
                assertThrows(BlockException.class, () -> registry.open(graph, tree, Inherited.NOTHING));
        assertTrue(refused.getMessage().contains("is beyond the end"), refused.getMessage());
        assertEquals(List.of(), graph.nodes());
        // This would fail if a lock had leaked.
        registry.open(graph, tree.with("offset", "0"), Inherited.NOTHING).close();
    }

    @Test
    void nothing_stays_open_when_a_device_above_fails_to_close() throws BlockException {
        Registry failing = registry.with("failing", RegistryTest::failing);
        Options tree = tree("driver=failing", "file.driver=file").with("file.filename", disk.toString());
        Opened opened = failing.open(graph, tree, Inherited.NOTHING);
        assertThrows(BlockException.class, opened::close);
        assertEquals(List.of(), graph.nodes());
        // This would fail if a lock had leaked.
        registry.open(graph, tree.with("driver", "raw"), Inherited.NOTHING).close();
    }

    private static Opener.Opening failing(NodeOptions options) throws BlockException {
        Edge file = options.child("file");
        return () -> new FilterDevice(file.gate()) {
            @Override
            public void close() throws BlockException {
                throw new BlockException(BlockException.Kind.IO, "it broke");
            }
        };
    }

    @Test
    void children_inherit_unspecified_options() throws BlockException {
        Options tree = tree("driver=raw", "read-only=on", "file.driver=file").with("file.filename", disk.toString());
        try (Opened opened = registry.open(graph, tree, Inherited.NOTHING)) {
            assertTrue(graph.nodes().getFirst().device().capabilities().readOnly());
            assertTrue(opened.root().device().capabilities().readOnly());
        }
    }

    @Test
    void discards_are_ignored_unless_enabled() throws BlockException {
        assertEquals(Support.NONE, discardOf(tree("driver=memory", "size=1M")));
        assertEquals(Support.NATIVE, discardOf(tree("driver=memory", "size=1M", "discard=unmap")));
        assertEquals(Support.NONE, discardOf(tree("driver=raw", "file.driver=memory", "file.size=1M")));
        assertEquals(
                Support.NATIVE, discardOf(tree("driver=raw", "discard=unmap", "file.driver=memory", "file.size=1M")));
    }

    @Test
    void detected_zeroes_release_space_only_with_unmap() throws BlockException {
        assertEquals(Extent.Kind.DATA, kindAfterZeroes("detect-zeroes=on"));
        assertEquals(Extent.Kind.HOLE, kindAfterZeroes("detect-zeroes=unmap"));
        assertEquals(Extent.Kind.DATA, kindAfterZeroes("detect-zeroes=off"));
    }

    @Test
    void quorum_children_are_specified_by_index() throws BlockException {
        Options tree = tree(
                "driver=quorum",
                "vote-threshold=1",
                "children.0.driver=memory",
                "children.0.size=1M",
                "children.1.driver=null-co",
                "children.1.size=1M");
        try (Opened opened = registry.open(graph, tree, Inherited.NOTHING)) {
            assertEquals(2, opened.root().children().size());
        }
        assertRefused("'children.0' is missing", "driver=quorum", "children.1.driver=null-co");
        assertRefused(
                "cannot be used with read-pattern=fifo",
                "driver=quorum",
                "children.0.driver=null-co",
                "read-pattern=fifo",
                "rewrite-corrupted=on");
    }

    private Support discardOf(Options tree) throws BlockException {
        try (Opened opened = registry.open(graph, tree, Inherited.NOTHING)) {
            return opened.root().device().capabilities().discard();
        }
    }

    private Extent.Kind kindAfterZeroes(String detect) throws BlockException {
        Options tree = tree("driver=memory", "size=1M", "discard=unmap", detect);
        try (Opened opened = registry.open(graph, tree, Inherited.NOTHING)) {
            Gate gate = new Gate(opened.root().device());
            byte[] ones = new byte[1 << 16];
            ones[5] = 1;
            gate.write(0, ByteBuffer.wrap(ones), WriteFlag.NONE);
            gate.write(0, ByteBuffer.wrap(new byte[1 << 16]), WriteFlag.NONE);
            return gate.extents(0, 1 << 16).getFirst().kind();
        }
    }

    private void assertRefused(String reason, String... options) {
        BlockException refused =
                assertThrows(BlockException.class, () -> registry.open(graph, tree(options), Inherited.NOTHING));
        assertTrue(refused.getMessage().contains(reason), refused.getMessage());
        assertEquals(List.of(), graph.nodes());
    }

    private static Options tree(String... options) {
        Options tree = Options.EMPTY;
        for (String option : options) {
            int equals = option.indexOf('=');
            tree = tree.with(option.substring(0, equals), option.substring(equals + 1));
        }
        return tree;
    }
}
