package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A quorum of real files across restarts.
class QuorumStateTest {
    static final int SIZE = 1 << 20;
    static final int BLOCK = 4096;
    private static final String FIFO = "vote-threshold=1,read-pattern=fifo";
    private static final String MAJORITY = "vote-threshold=2";

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Graph graph = new Graph();
    private Opened opened;

    @BeforeEach
    void createImages() throws IOException {
        for (String name : List.of("a", "b", "c")) {
            Files.createDirectory(directory.resolve(name));
            create(name);
        }
    }

    @AfterEach
    void stop() throws BlockException {
        if (opened != null) {
            opened.close();
        }
        assertEquals(List.of(), graph.nodes());
    }

    private Path image(String name) {
        return directory.resolve(name).resolve(name + ".raw");
    }

    private void create(String name) throws IOException {
        Files.deleteIfExists(image(name));
        FileDevice.create(FileOptions.of(image(name)), SIZE).close();
    }

    /// Within one tick of the kernel's clock, a plain copy would get the time of another child's last write.
    private static Path copyLater(Path source, Path target) throws IOException {
        Files.copy(source, target);
        return Files.setLastModifiedTime(target, FileTime.from(Instant.now().plusSeconds(1)));
    }

    private void unplug(String name) throws IOException {
        stop();
        Files.move(directory.resolve(name), directory.resolve(name + ".away"));
    }

    /// Lets the next start run as on a host that has never served the quorum.
    private void moveToOtherHost() throws IOException {
        stop();
        HostStates.usual()
                .forget(Stream.of("a", "b", "c", "d")
                        .map(it -> image(it).toString())
                        .toList());
    }

    private void plug(String name) throws IOException {
        Files.move(directory.resolve(name + ".away"), directory.resolve(name));
    }

    private Options file(String name) {
        return Options.EMPTY.with("driver", "file").with("filename", image(name).toString());
    }

    /// @param children one letter for each
    private QuorumDevice start(String options, String children) throws BlockException {
        stop();
        Options tree = Options.EMPTY
                .with("driver", "quorum")
                .with(
                        "children",
                        new Option.Items(children.chars()
                                .<Option>mapToObj(it -> file(Character.toString(it)))
                                .toList()));
        for (String option : options.split(",", -1)) {
            tree = tree.with(option.split("=", 2)[0], option.split("=", 2)[1]);
        }
        opened = Registry.ofCore().open(graph, tree, Inherited.NOTHING);
        return (QuorumDevice) opened.root().bare();
    }

    static void write(QuorumDevice quorum, long offset, int value) throws BlockException {
        byte[] data = new byte[BLOCK];
        Arrays.fill(data, (byte) value);
        quorum.write(offset, ByteBuffer.wrap(data), WriteFlag.DURABLE);
    }

    static int read(QuorumDevice quorum, long offset) throws BlockException {
        return DiskModel.read(quorum, offset, BLOCK)[0];
    }

    static List<State> states(QuorumDevice quorum) {
        return quorum.status().stream().map(ChildStatus::state).toList();
    }

    private void repair(QuorumDevice quorum, String preferred, int expected) throws IOException {
        assertEquals(
                0,
                quorum.verify(true, preferred == null ? null : image(preferred).toString(), (_, _) -> {}));
        assertInSync(quorum, expected);
    }

    private static void assertInSync(QuorumDevice quorum, int expected) throws IOException {
        for (ChildStatus child : quorum.status()) {
            assertEquals(State.IN_SYNC, child.state());
            assertEquals(expected, Files.readAllBytes(Path.of(child.name()))[0]);
            assertEquals(
                    -1,
                    Files.mismatch(
                            Path.of(child.name()),
                            Path.of(quorum.status().getFirst().name())));
        }
    }

    /// Leaves 1 in the first block of `a`, and 2 in that of the others.
    private void outdateFirst(String options, String children) throws IOException {
        write(start(options, children), 0, 1);
        unplug("a");
        write(start(options, children), 0, 2);
        stop();
        plug("a");
    }

    @ParameterizedTest
    @ValueSource(strings = {FIFO, "vote-threshold=1", MAJORITY, FIFO + ",read-only=on"})
    void neither_an_outdated_nor_an_empty_child_serves_a_read_or_wins_a_repair(String options) throws IOException {
        outdateFirst(MAJORITY, "abc");
        create("b");

        QuorumDevice quorum = start(options, "abc");
        assertEquals(List.of(State.OUTDATED, State.OUTDATED, State.IN_SYNC), states(quorum));
        assertEquals(2, read(quorum, 0));
        repair(start(MAJORITY, "cab"), null, 2);
    }

    @Test
    void state_files_that_are_out_of_reach_are_not_taken_for_a_lack_of_state() throws IOException {
        for (String name : List.of("a", "b", "c")) {
            Files.createSymbolicLink(LocalSite.beside(image(name)), directory.resolve("unmounted/" + name));
        }

        BlockException refused = assertThrows(BlockException.class, () -> start(MAJORITY, "abc"));

        assertTrue(refused.toString().contains("a link to a missing file"), refused.toString());
    }

    @Test
    void a_child_that_returns_receives_only_what_it_lacks_and_grows() throws IOException {
        write(start(MAJORITY, "abc"), BLOCK, 1);
        unplug("b");
        QuorumDevice quorum = start(MAJORITY + ",resync=on", "abc");
        write(quorum, 0, 2);
        quorum.grow(2L * SIZE);
        write(quorum, SIZE, 3);
        assertEquals(State.OFFLINE, states(quorum).get(1));
        assertThrows(BlockException.class, () -> quorum.resize(SIZE));

        plug("b");

        await().until(() -> states(quorum).get(1) == State.IN_SYNC);
        assertInSync(quorum, 2);
        assertEquals(2 * BLOCK, quorum.status().get(1).repairedBytes());
        assertEquals(3, opened.root().children().size());
    }

    @Test
    void the_writes_of_another_program_to_a_majority_are_kept() throws IOException {
        write(start(MAJORITY, "abc"), 0, 1);
        stop();
        for (String name : List.of("a", "b")) {
            Files.write(image(name), new byte[] {2}, StandardOpenOption.WRITE);
            Files.setLastModifiedTime(image(name), FileTime.fromMillis(0));
        }
        QuorumDevice quorum = start(MAJORITY, "abc");

        assertEquals(2, read(quorum, 0));
        await().until(() -> quorum.uncheckedBytes().orElseThrow() == 0);
        assertInSync(quorum, 2);
    }

    @Test
    void copies_of_all_images_keep_their_missed_ranges() throws IOException {
        outdateFirst(FIFO, "ab");
        for (String name : List.of("a", "b")) {
            Files.move(
                    copyLater(image(name), directory.resolve("copy")),
                    image(name),
                    StandardCopyOption.REPLACE_EXISTING);
        }

        assertEquals(2, read(start(FIFO, "ab"), 0));
        repair(start(FIFO, "ab"), null, 2);
    }

    @Test
    void children_that_were_written_separately_need_a_choice() throws IOException {
        outdateFirst(FIFO, "ab");
        unplug("b");
        moveToOtherHost();
        QuorumDevice alone = start(FIFO, "ab");
        write(alone, BLOCK, 3);
        plug("b");
        long _ = alone.verify(true, null, (_, _) -> {});
        assertEquals(State.OFFLINE, states(alone).getLast());

        assertTrue(assertThrows(BlockException.class, () -> start(FIFO, "ab"))
                .getMessage()
                .contains("split brain"));
        repair(start(FIFO + ",prefer=" + image("b"), "ab"), null, 2);
        assertEquals(0, read(start(FIFO, "ab"), BLOCK));
    }

    @ParameterizedTest
    @ValueSource(strings = {"abc", "a"})
    void a_lowered_threshold_does_not_hide_a_split_brain(String named) throws IOException {
        write(start(MAJORITY, "abc"), 0, 1);
        unplug("b");
        unplug("c");
        write(start("vote-threshold=1", named), 0, 2);
        unplug("a");
        plug("b");
        plug("c");
        moveToOtherHost();
        write(start(MAJORITY, "abc"), BLOCK, 3);
        QuorumDevice others = start(MAJORITY, "abc");
        plug("a");
        long _ = others.verify(true, null, (_, _) -> {});
        assertEquals(State.OFFLINE, states(others).getFirst());

        assertTrue(assertThrows(BlockException.class, () -> start(MAJORITY, "abc"))
                .getMessage()
                .contains("split brain"));
        repair(start(MAJORITY + ",prefer=" + image("a"), "abc"), null, 2);
    }

    @Test
    void a_set_that_is_copied_with_its_named_state_keeps_its_missed_ranges() throws IOException {
        outdateFirst(FIFO + ",state=" + directory.resolve("state"), "ab");
        Path moved = directory.resolve("moved");
        for (String file : List.of("a/a.raw", "b/b.raw", "state")) {
            Files.createDirectories(moved.resolve(file).getParent());
            copyLater(directory.resolve(file), moved.resolve(file));
        }
        directory = moved;

        repair(start(FIFO + ",state=" + directory.resolve("state"), "ba"), null, 2);
    }

    @Test
    void a_read_only_verification_reports_its_findings_and_writes_nothing() throws IOException {
        write(start(MAJORITY, "abc"), 0, 1);
        stop();
        FileTime time = Files.getLastModifiedTime(image("b"));
        Files.setLastModifiedTime(Files.write(image("b"), new byte[] {9}, StandardOpenOption.WRITE), time);

        byte[] state = Files.readAllBytes(LocalSite.beside(image("b")));
        QuorumDevice quorum = start(MAJORITY + ",read-only=on", "abc");
        assertEquals(0, quorum.verify(false, null, (_, _) -> {}));

        assertEquals(List.of(State.IN_SYNC, State.DAMAGED, State.IN_SYNC), states(quorum));
        stop();
        assertArrayEquals(state, Files.readAllBytes(LocalSite.beside(image("b"))));
    }

    @Test
    void another_disk_is_neither_written_nor_kept_locked() throws IOException {
        write(start(FIFO, "ab"), 0, 1);
        byte[] before = Files.readAllBytes(Files.write(image("c"), new byte[] {9}, StandardOpenOption.WRITE));

        write(start(FIFO, "cb"), 0, 2);

        FileDevice.open(FileOptions.of(image("c"))).close();
        assertArrayEquals(before, Files.readAllBytes(image("c")));
        assertFalse(Files.exists(LocalSite.beside(image("c"))));
    }

    @ParameterizedTest
    @ValueSource(strings = {"", ",state=@state"})
    void a_mirror_waits_for_its_only_current_child(String state) throws IOException {
        String options = FIFO + state.replace("@", directory + "/");
        outdateFirst(options, "ab");
        unplug("b");

        String refusal =
                assertThrows(BlockException.class, () -> start(options, "ab")).getMessage();
        assertTrue(refusal.contains("only [%s] have the latest writes".formatted(image("b"))), refusal);
        QuorumDevice rescue = start(options + ",read-only=on", "ab");
        assertThrows(BlockException.class, () -> read(rescue, 0));
        QuorumDevice quorum = start(options + ",prefer=" + image("a"), "ab");
        assertEquals(1, read(quorum, 0));
        quorum.removeChild(image("b").toString());
    }

    @ParameterizedTest
    @ValueSource(strings = {FIFO, "vote-threshold=1,resync=on", FIFO + ",read-only=on", FIFO + ",state=@typo"})
    void a_mirror_serves_no_old_data_if_its_state_is_omitted_or_mistyped(String wrong) throws IOException {
        String options = FIFO + ",state=" + directory.resolve("state");
        QuorumDevice first = start(options, "ab");
        write(first, BLOCK, 3);
        outdateFirst(options, "ab");

        for (int starts = 0; starts < 2; starts++) {
            QuorumDevice quorum = start(wrong.replace("@", directory + "/"), "ab");
            assertEquals(3, read(quorum, BLOCK));
            for (int reads = 0; reads < 2; reads++) {
                String message = assertThrows(BlockException.class, () -> read(quorum, 0))
                        .getMessage();
                assertTrue(message.contains("--prefer"), message);
            }
        }

        assertEquals(2, read(start(options, "ab"), 0));
        repair(start(options, "ab"), null, 2);
    }

    @Test
    void an_image_that_was_emptied_after_a_crash_does_not_win_the_tie() throws IOException {
        write(start(MAJORITY, "ab"), 0, 1);
        byte[] inUse = Files.readAllBytes(Path.of(image("b") + LocalSite.SUFFIX));
        stop();
        for (String name : List.of("a", "b")) {
            Files.write(Path.of(image(name) + LocalSite.SUFFIX), inUse);
        }
        try (var file = new RandomAccessFile(image("a").toFile(), "rw")) {
            file.setLength(0);
            file.setLength(SIZE);
        }

        repair(start(MAJORITY, "ab"), null, 1);
    }

    @Test
    void without_a_state_an_empty_image_does_not_help_an_outdated_one_to_win() throws IOException {
        write(start(MAJORITY + ",state=off", "abc"), BLOCK, 1);
        write(start(MAJORITY + ",state=off", "ac"), 4 * BLOCK, 2);
        stop();
        create("a");

        assertEquals(BLOCK, start(MAJORITY, "abc").verify(true, null, (_, _) -> {}));
        assertEquals(2, Files.readAllBytes(image("c"))[4 * BLOCK]);
    }

    @Test
    void the_last_current_child_serves_while_another_is_missing() throws IOException {
        outdateFirst(MAJORITY, "abc");
        unplug("b");

        assertEquals(2, read(start(MAJORITY, "abc"), 0));
    }

    @Test
    void another_file_is_not_taken_for_the_state() throws IOException {
        Path notes = Files.writeString(directory.resolve("notes"), "keep");
        assertThrows(BlockException.class, () -> start(FIFO + ",state=" + notes, "ab"));
        assertEquals("keep", Files.readString(notes));
    }

    @Test
    void one_intact_slot_of_one_state_file_is_enough() throws IOException {
        outdateFirst(FIFO, "abc");
        Files.delete(Path.of(image("b") + LocalSite.SUFFIX));
        try (var file = new RandomAccessFile(image("c") + LocalSite.SUFFIX, "rw")) {
            file.seek(40);
            file.writeLong(-1);
        }

        assertEquals(2, read(start(FIFO, "abc"), 0));
        assertTrue(Files.exists(Path.of(image("b") + LocalSite.SUFFIX)));
    }

    @Test
    void a_child_that_another_program_uses_does_not_count_as_missing() throws IOException {
        try (var _ = FileDevice.open(FileOptions.of(image("b")))) {
            assertEquals(
                    Kind.DENIED,
                    assertThrows(BlockException.class, () -> start(MAJORITY, "abc"))
                            .kind());
        }
    }

    @Test
    void a_named_state_leads_to_the_new_children_after_all_were_replaced() throws IOException {
        Files.createDirectory(directory.resolve("d"));
        create("d");
        String options = FIFO + ",state=" + directory.resolve("state");
        write(start(options, "ab"), 0, 1);
        for (String step : List.of("abc", "bcd")) {
            QuorumDevice quorum = start(options, step.substring(0, 2));
            quorum.replace(
                    image(step.substring(0, 1)).toString(),
                    QuorumEdge.beside(graph, opened.root(), Registry.ofCore(), file(step.substring(2))),
                    Preparation.NONE,
                    (_, _) -> {});
        }
        write(start(options, "cd"), 0, 2);

        assertInSync(start(options, "ab"), 2);

        assertInSync(start(options, "cd"), 2);
        repair(start(options + ",prefer=" + image("a"), "ab"), "a", 1);
    }

    @ParameterizedTest
    @ValueSource(strings = {FIFO, FIFO + ",state=@state"})
    void former_children_can_return(String given) throws IOException {
        Files.createDirectory(directory.resolve("d"));
        create("d");
        String options = given.replace("@", directory + "/");
        write(start(options, "ab"), 0, 1);
        // The children, the old child and the new child.
        for (String step : List.of("abaa", "abac", "cbbd", "cdca", "addb", "abac", "cbbd")) {
            QuorumDevice quorum = start(options, step.substring(0, 2));
            assertInSync(quorum, 1);
            quorum.replace(
                    image(step.substring(2, 3)).toString(),
                    QuorumEdge.beside(graph, opened.root(), Registry.ofCore(), file(step.substring(3))),
                    Preparation.NONE,
                    (_, _) -> {});
        }
        write(start(options, "cd"), 0, 2);

        QuorumDevice former = start(options + ",prefer=" + image("b"), "ab");
        assertEquals(0, former.verify(true, image("b").toString(), (_, _) -> {}));
        assertInSync(start(options, "ab"), 1);
    }

    @Test
    void the_status_asks_for_a_choice_only_if_no_child_is_up_to_date() throws IOException {
        write(start(FIFO, "ab"), BLOCK, 1);
        outdateFirst(FIFO, "ab");
        assertFalse(start(FIFO, "ab").status().getFirst().problem().contains("--prefer"));
        stop();
        create("b");
        QuorumDevice quorum = start(FIFO, "ab");
        assertTrue(quorum.status().getFirst().problem().contains("--prefer"));
        repair(quorum, "a", 1);
    }

    @Test
    void a_replaced_child_is_outdated_at_the_next_start() throws IOException {
        QuorumDevice quorum = start(FIFO, "ab");
        write(quorum, 0, 1);
        quorum.replace(
                image("a").toString(),
                QuorumEdge.beside(graph, opened.root(), Registry.ofCore(), file("c")),
                Preparation.NONE,
                (_, _) -> {});
        write(quorum, 0, 2);

        assertInSync(start(FIFO, "cb"), 2);
        assertEquals(2, read(start(FIFO, "ab"), 0));
    }

    @Slow
    @Test
    void a_child_is_replaced_in_place_while_a_client_writes() throws Exception {
        QuorumDevice quorum = start(MAJORITY, "abc");
        AtomicBoolean isDone = new AtomicBoolean();
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Future<?> client = threads.submit(() -> {
                do {
                    write(quorum, 0, 1);
                } while (!isDone.get());
                return true;
            });
            try {
                for (int round = 0; round < 10; round++) {
                    quorum.replace(
                            image("a").toString(),
                            QuorumEdge.beside(graph, opened.root(), Registry.ofCore(), file("a")),
                            Preparation.NONE,
                            (_, _) -> {});
                }
            } finally {
                isDone.set(true);
            }
            client.get();
        }
        assertInSync(quorum, 1);
    }
}
