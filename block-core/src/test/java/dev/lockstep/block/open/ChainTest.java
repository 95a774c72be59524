package dev.lockstep.block.open;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.open.Option.Nothing;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.Header;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that a backing chain opens as one graph or fails with a one-sentence error.
@NeedsPeers
class ChainTest {
    private static final long MIB = 1 << 20;

    @TempDir
    Path directory;

    private final Graph graph = new Graph();
    private final Registry registry = Registry.ofCore();

    /// Creates `base`, filled with ones, and the larger `sub/mid`, which has twos in its second 64 KiB and
    /// the backing file `../base`.
    @BeforeEach
    void makeImages() throws Exception {
        // A backing file outside its overlay's directory is followed because every user may read it.
        Files.setAttribute(directory, "unix:mode", 0755);
        Files.createDirectory(directory.resolve("sub"));
        qemuImg("create", "-f", "qcow2", "base", "1M");
        qemuIo("write -P 1 0 1M", "base");
        qemuImg("create", "-f", "qcow2", "-b", "../base", "-F", "qcow2", "sub/mid", "2M");
        qemuIo("write -P 2 64k 64k", "sub/mid");
    }

    @Test
    void a_backing_file_is_found_beside_its_overlay_and_opened_read_only() throws Exception {
        qemuImg("create", "-f", "qcow2", "-b", "sub/mid", "-F", "qcow2", "top", "3M");
        try (Opened opened = registry.open(graph, image("top"), Inherited.NOTHING)) {
            assertEquals(
                    List.of("file", "file", "file", "qcow2", "qcow2", "qcow2"),
                    graph.nodes().stream().map(Node::driver).sorted().toList());
            assertFalse(opened.root().device().capabilities().readOnly());
            assertEquals(path("top"), opened.root().filename());
            Node mid = child(opened.root(), "backing");
            assertEquals(path("sub/mid"), mid.filename());
            assertTrue(mid.device().capabilities().readOnly());
            Node base = child(mid, "backing");
            assertEquals(path("sub/../base"), base.filename());
            assertTrue(child(base, "file").device().capabilities().readOnly());
            assertEquals(List.of(1, 2, 1, 0, 0), bytes(opened, 0, 64 << 10, 128 << 10, MIB, 2 * MIB));
            write(opened, 0);
            assertEquals(List.of(7, 2), bytes(opened, 0, 64 << 10));
        }
        assertEquals(List.of(), graph.nodes());
        // This would fail if a lock had leaked.
        registry.open(graph, image("base"), Inherited.NOTHING).close();
    }

    @Test
    void options_can_replace_disable_or_configure_the_backing_file() throws Exception {
        Options mid = image("sub/mid");
        try (Opened none = open(mid.with("backing", new Nothing()))) {
            assertEquals(List.of(0, 2), bytes(none, 0, 64 << 10));
        }
        try (Opened none = open(mid.with("backing", ""))) {
            assertEquals(
                    List.of("file", "qcow2"),
                    graph.nodes().stream().map(Node::driver).toList());
            assertEquals(0, bytes(none, 0).getFirst());
        }
        try (Opened named = open(mid.with("backing.node-name", "b"))) {
            assertEquals(List.of(1, 2), bytes(named, 0, 64 << 10));
            assertEquals("b", child(named.root(), "backing").name());
        }
        graph.add(new Node("m", "memory", "", new MemoryDevice(MIB), Map.of()));
        try (Opened other = open(mid.with("backing", "m"))) {
            assertEquals(List.of(0, 2), bytes(other, 0, 64 << 10));
        }
        Options raw = Options.EMPTY.with("driver", "file").with("filename", path("base"));
        try (Opened bytes = open(mid.with("backing", raw))) {
            assertEquals((int) 'Q', bytes(bytes, 0).getFirst());
        }
        assertRefused("does not support the option 'backing.bogus'", mid.with("backing.bogus", "1"));
    }

    @Test
    void a_backing_file_without_a_recorded_format_is_probed() throws Exception {
        qemuImg("create", "-f", "qcow2", "top", "1M");
        record("top", "base", null);
        try (Opened opened = open(image("top"))) {
            assertEquals("qcow2", child(opened.root(), "backing").driver());
            assertEquals(1, bytes(opened, 0).getFirst());
        }
        Files.write(directory.resolve("plain"), new byte[] {5, 5});
        record("top", "plain", null);
        try (Opened opened = open(image("top"))) {
            assertEquals("raw", child(opened.root(), "backing").driver());
            assertEquals(List.of(5, 0, 0), bytes(opened, 0, 512, MIB - 1));
            assertEquals(List.of(), opened.guessedRaw());
        }
        Files.writeString(directory.resolve("foreign"), "Bochs Virtual HD Image");
        record("top", "foreign", null);
        assertRefused(
                "cannot open the backing file 'foreign' of %s: %s is a bochs image"
                        .formatted(path("top"), path("foreign")),
                image("top"));
    }

    @Test
    void a_recorded_format_overrides_probing() throws Exception {
        qemuImg("create", "-f", "qcow2", "top", "1M");
        record("top", "base", "raw");
        try (Opened opened = open(image("top"))) {
            assertEquals((int) 'Q', bytes(opened, 0).getFirst());
        }
        record("top", "base", "bochs");
        assertRefused("unknown driver 'bochs'", image("top"));
    }

    @Test
    void a_cyclic_chain_is_rejected_under_any_file_name() throws Exception {
        qemuImg("create", "-f", "qcow2", "top", "1M");
        Files.createLink(directory.resolve("hard"), directory.resolve("top"));
        Files.createSymbolicLink(directory.resolve("soft"), directory.resolve("top"));
        for (String again : List.of("top", "./sub/../top", "hard", "soft", path("top"))) {
            record("top", again, "qcow2");
            assertRefused("occurs in it twice", image("top"));
        }
        qemuImg("create", "-f", "qcow2", "-u", "-b", "mid", "-F", "qcow2", "sub/low", "1M");
        record("sub/mid", "low", "qcow2");
        assertRefused("occurs in it twice", image("sub/mid"));
    }

    @Test
    void the_chain_limit_applies_when_a_chain_is_opened_and_when_it_grows() throws Exception {
        FileDevice.create(FileOptions.of(directory.resolve("0")), 512).close();
        for (int number = 1; number <= ChainLimit.IMAGES_MAX; number++) {
            try (FileDevice file = FileDevice.create(FileOptions.of(directory.resolve("" + number)), 512)) {
                CreateOptions small = CreateOptions.of(512);
                Qcow2Creator.create(new Gate(file), null, small);
            }
            record("" + number, "" + (number - 1), number == 1 ? "raw" : "qcow2");
        }
        try (Opened opened = open(image("255"))) {
            assertEquals(0, bytes(opened, 0).getFirst());
            assertRefused(
                    "limited to 256 images",
                    image("256").with("backing", opened.root().name()));
        }
        assertRefused("limited to 256 images", image("256"));
    }

    @Test
    void the_error_for_a_missing_backing_file_names_the_overlay() throws Exception {
        qemuImg("create", "-f", "qcow2", "-u", "-b", "gone", "-F", "qcow2", "low", "1M");
        qemuImg("create", "-f", "qcow2", "-u", "-b", "low", "-F", "qcow2", "top", "1M");
        assertRefused(
                "cannot open the backing file 'gone' of %s: cannot open %s: No such file"
                        .formatted(path("low"), path("gone")),
                image("top"));
        record("top", "nul\0byte", "raw");
        assertRefused("cannot open the backing file 'nul' of", image("top"));
    }

    @Test
    void a_relative_name_in_an_image_that_is_not_a_file_is_rejected() throws Exception {
        MemoryDevice memory = new MemoryDevice(MIB);
        new Gate(memory).write(0, ByteBuffer.wrap(head("sub/mid")), WriteFlag.NONE);
        graph.add(new Node("m", "memory", "", memory, Map.of()));
        Options tree = Options.EMPTY.with("driver", "qcow2").with("file", "m");
        assertThrows(BlockException.class, () -> open(tree), "the image is not a file");
        graph.remove(graph.nodes().getFirst());
    }

    @Test
    void an_external_data_file_is_found_or_named() throws Exception {
        qemuImg("create", "-f", "qcow2", "-o", "data_file=" + path("data"), "top", "1M");
        qemuIo("write -P 6 0 1M", "top");
        try (Opened opened = open(image("top"))) {
            assertEquals(6, bytes(opened, 0).getFirst());
            assertEquals("file", child(opened.root(), "data-file").driver());
        }
        Files.move(directory.resolve("data"), directory.resolve("moved"));
        assertRefused("cannot open the data file '%s' of".formatted(path("data")), image("top"));
        Options moved = Options.EMPTY.with("driver", "file").with("filename", path("moved"));
        try (Opened opened = open(image("top").with("data-file", moved))) {
            assertEquals(6, bytes(opened, 0).getFirst());
        }
        assertRefused("omit data-file", image("base").with("data-file", moved));
    }

    @Test
    void an_internal_snapshot_is_opened_by_id_or_name() throws Exception {
        qemuImg("snapshot", "-c", "before", "base");
        qemuIo("write -P 3 0 64k", "base");
        for (String wanted : List.of("before", "1")) {
            try (Opened opened = open(image("base").with("load-snapshot", wanted))) {
                assertEquals(1, bytes(opened, 0).getFirst());
                assertTrue(opened.root().device().capabilities().readOnly());
            }
        }
        Options both = image("base").with("load-snapshot.id", "1");
        open(both.with("load-snapshot.name", "before")).close();
        assertRefused("the image has no snapshot '1, x'", both.with("load-snapshot.name", "x"));
        assertRefused("the image has no snapshot 'after'", image("base").with("load-snapshot", "after"));
    }

    @Test
    void a_probed_format_accepts_only_its_own_options() throws Exception {
        Options any = Options.EMPTY.with("file", file("base"));
        try (Opened opened = open(any.with("lazy-refcounts", "on").with("node-name", "n"))) {
            assertEquals("qcow2", opened.root().driver());
            assertEquals("n", opened.root().name());
        }
        assertRefused("does not support the option 'offset'", any.with("offset", "1M"));
        Files.write(directory.resolve("plain"), new byte[4096]);
        Options plain = Options.EMPTY.with("file", file("plain"));
        try (Opened opened = open(plain.with("offset", "1K"))) {
            assertEquals(3072, opened.root().device().size());
            assertEquals(List.of(path("plain")), opened.guessedRaw());
        }
        try (Opened opened = open(plain)) {
            Gate root = new Gate(opened.root().device());
            byte[] mark = {'Q', 'F', 'I', (byte) 0xfb};
            assertThrows(BlockException.class, () -> root.write(0, ByteBuffer.wrap(mark), WriteFlag.NONE));
            root.write(512, ByteBuffer.wrap(mark), WriteFlag.NONE);
        }
    }

    private Opened open(Options tree) throws BlockException {
        return registry.open(graph, tree, Inherited.NOTHING);
    }

    private Options image(String name) {
        return Options.EMPTY.with("driver", "qcow2").with("file", file(name));
    }

    private Options file(String name) {
        return Options.EMPTY.with("driver", "file").with("filename", path(name));
    }

    private String path(String name) {
        return directory + "/" + name;
    }

    private Node child(Node node, String role) {
        Gate gate = node.children().get(role);
        Node child = gate == null ? null : graph.target(gate);
        if (child == null) {
            throw new AssertionError("%s has no %s".formatted(node, role));
        }
        return child;
    }

    private static List<Integer> bytes(Opened opened, long... offsets) throws BlockException {
        List<Integer> found = new ArrayList<>();
        for (long offset : offsets) {
            ByteBuffer one = ByteBuffer.allocate(1);
            new Gate(opened.root().device()).read(offset, one);
            found.add((int) one.get(0));
        }
        return found;
    }

    private static void write(Opened opened, long offset) throws BlockException {
        new Gate(opened.root().device()).write(offset, ByteBuffer.wrap(new byte[] {7}), WriteFlag.NONE);
    }

    private byte[] head(String name) throws IOException {
        byte[] bytes = Files.readAllBytes(directory.resolve(name));
        assertArrayEquals(new byte[] {'Q', 'F', 'I'}, Arrays.copyOf(bytes, 3));
        return bytes;
    }

    /// Records a backing file name without requiring the file to exist.
    private void record(String name, String backing, @Nullable String format) throws Exception {
        try (FileDevice file = FileDevice.open(FileOptions.of(directory.resolve(name)))) {
            Gate gate = new Gate(file);
            ByteBuffer head = ByteBuffer.allocate((int) Math.min(64 << 10, file.size()));
            gate.read(0, head);
            Header header = Header.parse(head.flip(), file.size(), name);
            ByteBuffer changed = ByteBuffer.allocate(4096);
            changed.put(header.withBacking(backing, format).encode()).clear();
            gate.write(0, changed, WriteFlag.NONE);
        }
    }

    private void assertRefused(String reason, Options tree) {
        List<Node> before = graph.nodes();
        BlockException refused = assertThrows(BlockException.class, () -> open(tree));
        assertTrue(refused.getMessage().contains(reason), refused.getMessage());
        assertEquals(1, refused.getMessage().lines().count(), refused.getMessage());
        assertEquals(before, graph.nodes());
    }

    private void qemuImg(String command, String... rest) throws Exception {
        Host.run(Stream.concat(Stream.of("env", "--chdir=" + directory, "qemu-img", command), Stream.of(rest))
                .toArray(String[]::new));
    }

    private void qemuIo(String command, String name) throws Exception {
        Host.run("qemu-io", "-f", "qcow2", "-c", command, path(name));
    }

    @Test
    void filters_that_are_added_one_at_a_time_are_limited() throws BlockException {
        Graph stack = new Graph();
        Registry drivers = Registry.ofCore();
        Opened top = drivers.open(stack, Options.EMPTY.with("driver", "null-co"), Inherited.NOTHING);
        for (int depth = 1; depth < 2 * ChainLimit.IMAGES_MAX; depth++) {
            top = drivers.open(stack, rawAbove(top), Inherited.NOTHING);
        }
        Options excess = rawAbove(top);
        BlockException refusal =
                assertThrows(BlockException.class, () -> drivers.open(stack, excess, Inherited.NOTHING));
        assertTrue(refusal.getMessage().contains("can be stacked"), refusal::getMessage);
    }

    private static Options rawAbove(Opened child) {
        return Options.EMPTY.with("driver", "raw").with("file", child.root().name());
    }
}
