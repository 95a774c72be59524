package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.QuorumStateTest.BLOCK;
import static dev.lockstep.block.quorum.QuorumStateTest.SIZE;
import static dev.lockstep.block.quorum.QuorumStateTest.read;
import static dev.lockstep.block.quorum.QuorumStateTest.states;
import static dev.lockstep.block.quorum.QuorumStateTest.write;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.state.LocalSite;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A quorum whose files were truncated, extended or misnamed. `@` in an option stands for the test's directory.
class ChangedFilesTest {
    private static final String MIRROR = "vote-threshold=1,resync=on";
    private static final String MAJORITY = "vote-threshold=2";

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Graph graph = new Graph();
    private Opened opened;
    private boolean isQcow2;

    @AfterEach
    void stop() throws BlockException {
        if (opened != null) {
            opened.close();
        }
        assertEquals(List.of(), graph.nodes());
    }

    private Path path(String name) {
        return directory.resolve(name);
    }

    private QuorumDevice create(String options, String children) throws IOException {
        for (int name : children.chars().toArray()) {
            try (FileDevice file = FileDevice.create(FileOptions.of(path(Character.toString(name))), SIZE)) {
                if (isQcow2) {
                    Qcow2Creator.create(new Gate(file), null, CreateOptions.of(SIZE));
                }
            }
        }
        return start(options, children);
    }

    /// @param children one letter for each
    private QuorumDevice start(String options, String children) throws BlockException {
        stop();
        return start(
                options,
                children.chars()
                        .<Option>mapToObj(it -> image(Character.toString(it)))
                        .toList());
    }

    private Options image(String name) {
        Options file =
                Options.EMPTY.with("driver", "file").with("filename", path(name).toString());
        return isQcow2 ? Options.EMPTY.with("driver", "qcow2").with("file", file) : file;
    }

    private QuorumDevice start(String options, List<Option> nodes) throws BlockException {
        Options tree = Options.EMPTY.with("driver", "quorum").with("children", new Option.Items(nodes));
        for (String option : options.replace("@", directory + "/").split(",", -1)) {
            tree = tree.with(option.split("=", 2)[0], option.split("=", 2)[1]);
        }
        opened = Registry.ofCore().open(graph, tree, Inherited.NOTHING);
        return (QuorumDevice) opened.root().bare();
    }

    private void assertRefused(String fragment, String options, String children) {
        String message = assertThrows(BlockException.class, () -> start(options, children))
                .getMessage();
        assertTrue(message.contains(fragment), message);
    }

    private void truncate(String name, long bytes) throws IOException {
        try (var file = new RandomAccessFile(path(name).toFile(), "rw")) {
            file.setLength(bytes);
        }
    }

    private static void repair(QuorumDevice quorum, String preferred) throws BlockException {
        assertEquals(0, quorum.verify(true, preferred, (_, _) -> {}));
        assertEquals(List.of(State.IN_SYNC), states(quorum).stream().distinct().toList());
    }

    @Test
    void a_child_that_has_grown_on_its_own_is_kept_whole() throws IOException {
        write(create(MIRROR, "ab"), 0, 1);
        stop();
        Files.writeString(path("a"), "7".repeat(BLOCK), StandardOpenOption.APPEND);
        Files.setLastModifiedTime(path("a"), FileTime.fromMillis(0));
        byte[] grown = Files.readAllBytes(path("a"));

        QuorumDevice quorum = start(MIRROR, "ab");
        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));
        assertEquals(List.of(State.OFFLINE, State.IN_SYNC), states(quorum));
        repair(start(MIRROR + ",prefer=@a", "ab"), path("a").toString());

        assertEquals('7', read(start(MIRROR, "ab"), SIZE));
        assertArrayEquals(grown, Files.readAllBytes(path("b")));
    }

    @Test
    void an_extended_child_is_not_advised_once_it_has_missed_a_write() throws IOException {
        write(create(MIRROR, "ab"), 0, 1);
        stop();
        truncate("a", 2L * SIZE);
        Files.setLastModifiedTime(path("a"), FileTime.fromMillis(0));
        assertRefused("--prefer", MAJORITY, "ab");
        QuorumDevice quorum = start(MIRROR, "ab");
        assertTrue(String.valueOf(quorum.status().getFirst().problem()).contains("--prefer"));

        write(quorum, 0, 2);

        assertFalse(String.valueOf(quorum.status().getFirst().problem()).contains("--prefer"));
    }

    @Test
    void a_shrink_that_a_block_device_rejects_cuts_off_nothing() throws IOException {
        SimulatedDrive drive = new SimulatedDrive("drive");
        SimulatedFile file = drive.sparseFile(SIZE);
        List<QuorumChild> children = List.of(
                new QuorumChild("file", new Gate(file)), new QuorumChild("device", new Gate(drive.usedDevice(SIZE))));
        try (QuorumDevice quorum = new QuorumDevice("q", QuorumOptions.fifo(1), children, _ -> {})) {
            write(quorum, SIZE - BLOCK, 1);

            assertThrows(BlockException.class, () -> quorum.resize(BLOCK));

            assertEquals(SIZE, file.size());
            assertEquals(1, read(quorum, SIZE - BLOCK));
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {512 << 10, 1 << 20, 17 << 20})
    void an_image_that_begins_with_zeroes_is_not_taken_for_a_state_file(int zeroes) throws IOException {
        var _ = create(MAJORITY, "ab");
        Files.createFile(path("other"));
        truncate("other", zeroes);
        Files.writeString(path("other"), "precious", StandardOpenOption.APPEND);

        assertRefused("not a state file; name another file with `state`", MAJORITY + ",state=@other", "ab");
        assertThrows(
                IOException.class,
                () -> LocalSite.named(path("other"), directory).deleteState());
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1})
    void a_mirror_without_its_named_state_does_not_start_without_a_child(int old) throws IOException {
        String wrong = ",state=@typo";
        String right = MIRROR + ",state=@state";
        QuorumDevice first = create(right, "ab");
        if (old != 0) {
            write(first, 0, old);
        }
        stop();
        Files.move(path("a"), path("away"));
        write(start(right, "ab"), 0, 2);
        stop();
        Files.move(path("away"), path("a"));
        Files.delete(path("b"));

        assertRefused("Check the option `state`", MIRROR + wrong, "ab");
        assertRefused("Check the option `state`", MIRROR + wrong + ",prefer=@b", "ab");

        assertEquals(old, read(start(MIRROR + wrong + ",prefer=@a", "ab"), 0));
        assertEquals(old, read(start(MIRROR + wrong, "ab"), 0));
    }

    @ParameterizedTest
    @ValueSource(strings = {MIRROR, "vote-threshold=1,read-only=on"})
    void a_mirror_that_has_never_had_a_state_starts_without_a_child(String options) throws IOException {
        write(create("state=off", "a"), 0, 1);

        assertEquals(1, read(start(options, "ab"), 0));
    }

    @ParameterizedTest
    @CsvSource({"false, 0", "false, 100000", "false, 330000", "true, 0", "true, 270000"})
    void a_truncated_qcow2_child_is_reported_and_serves_nothing(boolean isRunning, int bytes) throws IOException {
        isQcow2 = true;
        QuorumDevice quorum = create(MAJORITY, "abc");
        write(quorum, 0, 1);
        if (!isRunning) {
            stop();
        }
        truncate("b", bytes);

        quorum = isRunning ? quorum : start(MAJORITY, "abc");
        write(quorum, SIZE - BLOCK, 2);

        assertEquals(0, quorum.verify(true, null, (_, _) -> {}));
        assertEquals(1, read(quorum, 0));
        assertEquals(2, read(quorum, SIZE - BLOCK));
        assertTrue(
                quorum.status().get(1).problem().contains("lockstep quorum replace"),
                quorum.status().toString());
    }

    @Test
    void a_verification_notices_the_loss_of_a_child_s_last_table() throws IOException {
        isQcow2 = true;
        QuorumDevice quorum = create(MAJORITY, "abc");
        truncate("b", Files.size(path("b")) - 512);

        assertEquals(0, quorum.verify(false, null, (_, _) -> {}));

        assertEquals(List.of(State.IN_SYNC, State.FAILED, State.IN_SYNC), states(quorum));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_truncated_child_that_is_given_by_its_node_name_fails(boolean hasFormat) throws IOException {
        isQcow2 = hasFormat;
        String options = hasFormat ? MAJORITY : "vote-threshold=1,read-pattern=fifo";
        write(create(options, "abc"), 0, 1);
        stop();
        try (Opened node = Registry.ofCore().open(graph, image("a").with("node-name", "a"), Inherited.NOTHING)) {
            QuorumDevice quorum =
                    start(options, List.of(new Option.Text(node.root().name()), image("b"), image("c")));
            write(quorum, SIZE - BLOCK, 1);
            truncate("a", hasFormat ? 270_000 : 0);

            write(quorum, SIZE - BLOCK, 2);

            assertEquals(1, read(quorum, 0));
            assertEquals(State.FAILED, states(quorum).getFirst());
            opened.close();
        } catch (BlockException | UncheckedIOException e) {
            // A format cannot store its tables in such a file.
            assertTrue(hasFormat && String.valueOf(e.getMessage()).contains("truncated"), e.toString());
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {MIRROR + ",read-pattern=fifo", "vote-threshold=1,rewrite-corrupted=on"})
    void a_write_behind_the_end_of_a_truncated_child_leaves_no_hole(String options) throws IOException {
        QuorumDevice quorum = create(options, "ab");
        write(quorum, BLOCK, 1);
        truncate("a", BLOCK);

        write(quorum, 2 * BLOCK, 2);

        // A rebuild may already have given the child its whole size.
        long length = Files.size(path("a"));
        assertTrue(length == BLOCK || length == SIZE, "the write has extended the child to " + length);
        assertEquals(1, read(quorum, BLOCK));
        assertEquals(2, read(quorum, 2 * BLOCK));
    }

    @Test
    void a_node_is_no_longer_guarded_once_it_has_left_the_quorum() throws IOException {
        String options = "vote-threshold=1,read-pattern=fifo";
        write(create(options, "ab"), 0, 1);
        stop();
        try (Opened node = Registry.ofCore().open(graph, image("a").with("node-name", "a"), Inherited.NOTHING)) {
            var _ = start(options, List.of(new Option.Text(node.root().name()), image("b")));
            opened.close();
            truncate("a", BLOCK);

            ((FileDevice) node.root().bare()).resize(BLOCK);

            assertEquals(BLOCK, node.root().device().size());
        }
    }
}
