package dev.lockstep.control;

import static java.util.Objects.requireNonNull;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Tests a quorum whose children have a format above an export. The format caches its tables.
@Slow
class QuorumOfFormatsTest extends DaemonFixture {
    private static final int CLUSTER_BYTES = 64 << 10;

    /// Which nodes of a child are added before the quorum, and given to it by name.
    enum Named {
        NONE,
        EXPORT,
        BOTH
    }

    /// What keeps a named child from being opened again.
    enum Obstacle {
        FILTER_ABOVE,
        FILTER_BELOW,
        USER
    }

    private boolean hidesIdentity;

    @SuppressWarnings("NullAway.Init")
    private Monitored server;

    @SuppressWarnings("NullAway.Init")
    private Gate disk;

    @BeforeEach
    void startServer() throws Exception {
        server = new Monitored(Files.createDirectory(directory.resolve("remote")));
    }

    /// The server stops last, because the daemon would wait for its exports.
    @AfterEach
    @Override
    void stopDaemon() throws IOException {
        try (var _ = server) {
            super.stopDaemon();
        }
    }

    @ParameterizedTest
    @CsvSource({"NONE,qcow2,60", "EXPORT,qcow2,60", "BOTH,qcow2,60", "NONE,qcow2,0", "NONE,vhdx,60"})
    void another_image_under_the_name_of_an_export_is_not_written(Named named, String format, int delay)
            throws Exception {
        open(named, format, delay);
        createImage("other", format, 9);
        byte[] other = Files.readAllBytes(image("other"));
        write(0, 1);
        disk.flush();
        disk.zero(0, CLUSTER_BYTES, WriteFlag.UNMAP);

        stopExport();
        startExport("c", "other");
        awaitAssertion(() -> assertEquals("stranger", child().path("admission").asString(), child().toString()));
        write(1, 2);
        disk.flush();
        daemon.graph().disconnect(disk);
        for (String node : named == Named.BOTH ? List.of("q", "c") : List.of("q")) {
            run("blockdev-del", "{'node-name': '%s'}".formatted(node));
        }

        assertArrayEquals(other, Files.readAllBytes(image("other")));
    }

    @ParameterizedTest
    @CsvSource({"NONE,60", "EXPORT,60", "BOTH,60", "NONE,0", "BOTH,0"})
    void an_idle_child_returns_by_itself(Named named, int delay) throws Exception {
        open(named, "qcow2", delay);
        // The format answers a read of the first sector from its tables.
        write(1, 1);
        disk.flush();

        stopExport();
        awaitState(delay == 0 ? "offline" : "failed");
        startExport("c", "c");

        awaitState("in-sync");
        write(2, 2);
        assertImageHas(0, 1, 2);
    }

    @ParameterizedTest
    @EnumSource
    void an_image_that_has_lost_its_unflushed_writes_receives_them_again(Named named) throws Exception {
        open(named, "qcow2", 60);
        write(0, 1);
        disk.flush();
        byte[] flushed = Files.readAllBytes(image("c"));
        write(1, 2);

        stopExport();
        Files.write(image("c"), flushed);
        write(2, 3);
        startExport("c", "c");

        awaitState("in-sync");
        assertImageHas(1, 2, 3);
    }

    @ParameterizedTest
    @EnumSource(names = {"NONE", "BOTH"})
    void an_image_that_was_rolled_back_with_its_state_is_filled(Named named) throws Exception {
        open(named, "qcow2", 60);
        byte[] snapshot = Files.readAllBytes(image("c"));
        byte[] state = Files.readAllBytes(image("c.quorum"));
        write(0, 1);
        write(1, 2);
        disk.flush();
        // The sequence number advances after the writes, and the next record has that of each child.
        long before = sequence();
        awaitAssertion(() -> assertTrue(sequence() > before + 1));

        stopExport();
        Files.write(image("c"), snapshot);
        Files.write(image("c.quorum"), state);
        startExport("c", "c");

        awaitAssertion(() -> assertEquals("blank", child().path("admission").asString(), child().toString()));
        awaitState("in-sync");
        assertImageHas(1, 2);
    }

    private long sequence() throws IOException {
        var state = new StateCopy(LocalSite.of(image("c")), "c");
        return requireNonNull(state.read().record()).sequence();
    }

    @Test
    void a_node_that_has_left_the_quorum_reconnects_again() throws Exception {
        open(Named.BOTH, "qcow2", 60);
        daemon.graph().disconnect(disk);
        run("blockdev-del", "{'node-name': 'q'}");

        stopExport();
        startExport("c", "c");

        Abortable client =
                (Abortable) requireNonNull(daemon.graph().node("c-nbd")).bare();
        awaitAssertion(() -> assertEquals(1, client.reconnections()));
    }

    @ParameterizedTest
    @ValueSource(strings = {"copy-on-read", "compress", "preallocate"})
    void a_node_with_a_filter_above_its_format_returns(String filter) throws Exception {
        open(Named.BOTH, "qcow2", 60);
        daemon.graph().disconnect(disk);
        run("blockdev-del", "{'node-name': 'q'}");
        add("filter", filter, "'file': 'c'");
        add("q", "quorum", "'vote-threshold': 2, 'children': ['a', 'b', 'filter']");

        restartWithCopy();

        awaitAssertion(() -> assertEquals("blank", child().path("admission").asString(), child().toString()));
        awaitState("in-sync");
    }

    @Test
    void a_write_that_needs_the_child_waits_for_its_export() throws Exception {
        open(Named.NONE, "qcow2", 60, "'vote-threshold': 3");
        write(0, 1);
        disk.flush();

        writeDuringRestart(1, 2, "c");

        awaitState("in-sync");
        assertImageHas(1, 2);
    }

    @Test
    void an_unflushed_write_survives_a_restart_of_all_exports() throws Exception {
        open(Named.NONE, "qcow2", 60);
        write(0, 1);

        writeDuringRestart(1, 2, "a", "b", "c");

        // The quorum cannot know that the servers have kept the write.
        assertTrue(String.valueOf(assertThrows(IOException.class, disk::flush).getMessage())
                .contains("repeat the writes"));
        awaitState("in-sync");
        assertImageHas(1, 2);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_rolling_restart_loses_no_write(boolean isIdle) throws Exception {
        open(Named.NONE, "qcow2", 60);
        write(0, 3);
        disk.flush();
        for (int index = 1; index <= 2; index++) {
            String name = index == 1 ? "b" : "c";
            if (isIdle) {
                write(index, index);
                stopExport(name);
                startExport(name, name);
            } else {
                writeDuringRestart(index, index, name);
            }
            awaitReadmission(index);
            disk.flush();
        }

        assertImageHas(3, 1, 2);
    }

    @ParameterizedTest
    @EnumSource
    void a_node_that_cannot_be_reopened_returns_with_its_export(Obstacle obstacle) throws Exception {
        open(obstacle);
        write(0, 1);
        disk.flush();

        stopExport();
        startExport("c", "c");

        awaitReadmission(2);
        write(1, 2);
        assertImageHas(1, 2);
    }

    @ParameterizedTest
    @EnumSource
    void the_status_shows_why_a_node_cannot_be_reopened(Obstacle obstacle) throws Exception {
        open(obstacle);
        write(0, 1);
        disk.flush();

        restartWithCopy();

        String reason = obstacle == Obstacle.USER ? "it has another user" : "it includes a filter";
        awaitAssertion(() -> {
            String problem = child().path("problem").asString();
            assertTrue(problem.contains("the export has another image") && problem.contains(reason), problem);
            assertTrue(
                    problem.matches("(?s).*Remove that obstacle, or run `lockstep quorum replace \\S+ NEW`.*"),
                    problem);
        });
        if (obstacle == Obstacle.USER) {
            daemon.unexport("user");
            awaitState("in-sync");
            assertImageHas(1);
        }
    }

    @Test
    void an_image_that_was_copied_with_its_state_is_reopened() throws Exception {
        open(Named.NONE, "qcow2", 60);
        write(0, 1);
        disk.flush();

        restartWithCopy();

        awaitAssertion(() -> assertEquals("changed", child().path("admission").asString(), child().toString()));
        awaitState("in-sync");
        write(1, 2);
        assertImageHas(1, 2);
    }

    @Test
    void an_export_without_an_identity_reconnects() throws Exception {
        hidesIdentity = true;
        open(Named.NONE, "qcow2", 60, "'vote-threshold': 3, 'state': '@state'");
        write(0, 1);
        disk.flush();

        writeDuringRestart(1, 2, "c");

        assertImageHas(1, 2);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_blank_export_without_an_identity_is_not_written_through_cached_tables(boolean hasHeader) throws Exception {
        hidesIdentity = true;
        open(Named.NONE, "qcow2", 60, "'vote-threshold': 2, 'state': '@state'");
        byte[] blank = hasHeader ? Files.readAllBytes(image("c")) : new byte[(int) Files.size(image("c"))];
        if (hasHeader) {
            write(0, 1);
            disk.flush();
        }

        stopExport();
        Files.write(image("c"), blank);
        startExport("c", "c");

        if (hasHeader) {
            awaitAssertion(() -> assertEquals("blank", child().path("admission").asString(), child().toString()));
            awaitState("in-sync");
            assertImageHas(1);
        } else {
            awaitAssertion(() -> assertTrue(child().path("problem").asString().contains("qcow2"), child().toString()));
            write(0, 1);
            disk.flush();
            assertArrayEquals(blank, Files.readAllBytes(image("c")));
        }
    }

    @Test
    void an_image_that_another_server_has_taken_over_is_not_written() throws Exception {
        open(Named.BOTH, "qcow2", 60);
        write(0, 1);
        disk.flush();
        Abortable client =
                (Abortable) requireNonNull(daemon.graph().node("c-nbd")).bare();

        stopExport();
        try (var successor = new Monitored(Files.createDirectory(directory.resolve("successor")))) {
            for (String name : List.of("a", "b")) {
                Files.copy(image(name), image(name + "2"));
                Files.copy(image(name + ".quorum"), image(name + "2.quorum"));
            }
            List<String> children = Stream.of("a2", "b2", "c")
                    .map(it -> "{'driver': 'qcow2', 'file': {'driver': 'file', 'filename': '%s'}}".formatted(image(it)))
                    .toList();
            JsonNode _ = successor.run(
                    "blockdev-add",
                    "{'driver': 'quorum', 'node-name': 'q', 'vote-threshold': 2, 'children': %s}".formatted(children));
        }
        byte[] taken = Files.readAllBytes(image("c"));
        startExport("c", "c");

        awaitAssertion(
                () -> assertEquals("second-writer", child().path("admission").asString(), child().toString()));
        assertEquals(0, client.reconnections());
        assertArrayEquals(taken, Files.readAllBytes(image("c")));
    }

    /// Starts a write while some exports are stopped, and completes it after their return.
    private void writeDuringRestart(int cluster, int value, String... names) throws Exception {
        for (String name : names) {
            stopExport(name);
        }
        var writing = new FutureTask<>(() -> {
            write(cluster, value);
            return true;
        });
        Thread writer = Thread.startVirtualThread(writing);
        await().until(() -> writer.getState() != Thread.State.RUNNABLE);
        for (String name : names) {
            startExport(name, name);
        }
        assertTrue(writing.get());
    }

    /// Gives the third image a new identity, as `cp -a` does.
    private void restartWithCopy() throws Exception {
        stopExport();
        Files.copy(image("c"), image("moved"), StandardCopyOption.COPY_ATTRIBUTES);
        Files.move(image("moved"), image("c"), StandardCopyOption.REPLACE_EXISTING);
        startExport("c", "c");
    }

    private void awaitReadmission(int index) {
        awaitAssertion(() -> {
            JsonNode child = run("query-quorum", "{}").get(index);
            assertEquals("identified", child.path("admission").asString(), child.toString());
            assertEquals("in-sync", child.path("state").asString(), child.toString());
        });
    }

    private void open(Obstacle obstacle) throws Exception {
        open(Named.BOTH, "qcow2", 60);
        if (obstacle == Obstacle.USER) {
            run("block-export-add", "{'type': 'nbd', 'id': 'user', 'node-name': 'c'}");
            return;
        }
        daemon.graph().disconnect(disk);
        run("blockdev-del", "{'node-name': 'q'}");
        if (obstacle == Obstacle.FILTER_ABOVE) {
            add("top", "blkdebug", "'image': 'c'");
        } else {
            run("blockdev-del", "{'node-name': 'c'}");
            add("top", "qcow2", "'file': {'driver': 'blkdebug', 'image': 'c-nbd'}");
        }
        // Without the states, the first admission differs from the one after a reconnect.
        for (String name : List.of("a", "b", "c")) {
            Files.delete(image(name + ".quorum"));
            String export = "nbd+unix:///%s?socket=%s".formatted(name, image("nbd.sock"));
            HostStates.usual().forget(List.of(export));
        }
        add("q", "quorum", "'vote-threshold': 2, 'children': ['a', 'b', 'top']");
        disk = daemon.graph().connect(requireNonNull(daemon.graph().node("q")), false);
    }

    private void open(Named named, String format, int delay) throws Exception {
        open(named, format, delay, "'vote-threshold': 2");
    }

    private void open(Named named, String format, int delay, String options) throws Exception {
        List<String> children = new ArrayList<>();
        for (String name : List.of("a", "b", "c")) {
            createImage(name, format, 0);
            startExport(name, name);
            String client =
                    "'export': '%s', 'reconnect-delay': %d, 'server': {'type': 'unix', 'path': '@remote/nbd.sock'}"
                            .formatted(name, delay);
            String file = "'file': {'driver': 'nbd', %s}".formatted(client);
            if (named != Named.NONE) {
                add(name + "-nbd", "nbd", client);
                file = "'file': '%s-nbd'".formatted(name);
            }
            if (named == Named.BOTH) {
                add(name, format, file);
            }
            children.add(named == Named.BOTH ? "'%s'".formatted(name) : "{'driver': '%s', %s}".formatted(format, file));
        }
        add("q", "quorum", "%s, 'children': %s".formatted(options, children));
        disk = daemon.graph().connect(requireNonNull(daemon.graph().node("q")), false);
    }

    /// Creates an image in a file that is long enough for all its clusters, since an export cannot grow.
    ///
    /// @param value fills the first cluster, unless it is 0
    private void createImage(String name, String format, int value) throws Exception {
        addImage("new", format, SIZE, "");
        if (value != 0) {
            export("new", "new");
            write("new", 0, value);
            daemon.unexport("new");
        }
        run("blockdev-del", "{'node-name': 'new'}");
        run("blockdev-del", "{'node-name': 'new.img'}");
        Files.move(directory.resolve("new.img"), image(name));
        try (var file = new RandomAccessFile(image(name).toFile(), "rw")) {
            file.setLength(file.length() + 16 * SIZE);
        }
    }

    private Path image(String name) {
        return directory.resolve("remote").resolve(name);
    }

    private void startExport(String name, String image) throws Exception {
        String file = "{'driver': 'file', 'node-name': '%s', 'filename': '%s'}".formatted(name, image(image));
        if (hidesIdentity) {
            // A part of an image has no site.
            file = "{'driver': 'raw', 'node-name': '%s', 'size': %d, 'file': {'driver': 'file', 'filename': '%s'}}"
                    .formatted(name, 8 * SIZE, image(image));
        }
        JsonNode _ = server.run("blockdev-add", file);
        JsonNode _ = server.run("block-export-add", exportOf(name, name));
    }

    private void stopExport() throws Exception {
        stopExport("c");
    }

    private void stopExport(String name) throws Exception {
        server.unexport(name);
        JsonNode _ = server.run("blockdev-del", "{'node-name': '%s'}".formatted(name));
    }

    private void write(int cluster, int value) throws IOException {
        byte[] bytes = new byte[CLUSTER_BYTES];
        Arrays.fill(bytes, (byte) value);
        disk.write((long) cluster * CLUSTER_BYTES, ByteBuffer.wrap(bytes), WriteFlag.NONE);
    }

    /// Closes the quorum, and reads the first clusters of the third image without its cached tables.
    private void assertImageHas(int... values) throws Exception {
        disk.flush();
        daemon.graph().disconnect(disk);
        run("blockdev-del", "{'node-name': 'q'}");
        Files.copy(image("c"), image("copy"));
        add("copy", "qcow2", "'file': {'driver': 'file', 'filename': '@remote/copy'}");
        export("copy", "copy");
        for (int cluster = 0; cluster < values.length; cluster++) {
            assertEquals(values[cluster], read("copy", (long) cluster * CLUSTER_BYTES));
        }
    }

    private JsonNode child() throws Exception {
        return run("query-quorum", "{}").get(2);
    }

    private void awaitState(String state) {
        awaitAssertion(() -> assertEquals(state, child().get("state").asString(), child().toString()));
    }

    private static void awaitAssertion(ThrowingRunnable assertion) {
        await().atMost(Duration.ofMinutes(1)).untilAsserted(assertion);
    }
}
