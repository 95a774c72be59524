package dev.lockstep.control;

import static java.util.Objects.requireNonNull;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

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

    @SuppressWarnings("NullAway.Init")
    private Monitored server;

    @SuppressWarnings("NullAway.Init")
    private Gate disk;

    @BeforeEach
    void startServer() throws Exception {
        server = new Monitored(Files.createDirectory(directory.resolve("remote")));
    }

    @AfterEach
    void stopServer() throws IOException {
        server.close();
    }

    @ParameterizedTest
    @CsvSource({"NONE,qcow2,60", "EXPORT,qcow2,60", "BOTH,qcow2,60", "NONE,qcow2,0", "NONE,vhdx,60"})
    void another_image_under_the_name_of_an_export_is_not_written(Named named, String format, int delay)
            throws Exception {
        open(named, format, delay, true);
        createImage("other", format, 9);
        byte[] other = Files.readAllBytes(image("other"));
        write(0, 1);
        disk.flush();
        disk.zero(0, CLUSTER_BYTES, WriteFlag.UNMAP);

        stopExport();
        startExport("c", "other");
        awaitAssertion(() -> assertEquals("stranger", child().path("admission").asText(), child().toString()));
        write(1, 2);
        disk.flush();
        daemon.graph().disconnect(disk);
        for (String node : named == Named.BOTH ? List.of("q", "c") : List.of("q")) {
            run("blockdev-del", "{'node-name': '%s'}".formatted(node));
        }

        assertArrayEquals(other, Files.readAllBytes(image("other")));
    }

    @ParameterizedTest
    @CsvSource({"NONE,60,true", "EXPORT,60,true", "BOTH,60,true", "NONE,0,true", "BOTH,0,true", "NONE,60,false"})
    void an_idle_child_returns_by_itself(Named named, int delay, boolean resyncs) throws Exception {
        open(named, "qcow2", delay, resyncs);
        // The format answers a read of the first sector from its tables.
        write(1, 1);
        disk.flush();

        stopExport();
        awaitState("offline");
        startExport("c", "c");

        awaitState("in-sync");
        write(2, 2);
        assertImageHas(0, 1, 2);
    }

    @ParameterizedTest
    @EnumSource
    void an_image_that_has_lost_its_unflushed_writes_receives_them_again(Named named) throws Exception {
        open(named, "qcow2", 60, true);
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
        open(named, "qcow2", 60, true);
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

        awaitAssertion(() -> assertEquals("blank", child().path("admission").asText(), child().toString()));
        awaitState("in-sync");
        assertImageHas(1, 2);
    }

    private long sequence() throws IOException {
        var state = new StateCopy(LocalSite.of(image("c")), "c");
        return requireNonNull(state.read().record()).sequence();
    }

    @Test
    void a_node_that_has_left_the_quorum_reconnects_again() throws Exception {
        open(Named.BOTH, "qcow2", 60, true);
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
        open(Named.BOTH, "qcow2", 60, true);
        daemon.graph().disconnect(disk);
        run("blockdev-del", "{'node-name': 'q'}");
        add("filter", filter, "'file': 'c'");
        add("q", "quorum", "'vote-threshold': 2, 'children': ['a', 'b', 'filter']");

        stopExport();
        awaitState("offline");
        startExport("c", "c");

        awaitState("in-sync");
    }

    private void open(Named named, String format, int delay, boolean resyncs) throws Exception {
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
        add("q", "quorum", "'vote-threshold': 2, 'resync': %b, 'children': %s".formatted(resyncs, children));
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
        JsonNode _ = server.run("blockdev-add", file);
        JsonNode _ = server.run("block-export-add", exportOf(name, name));
    }

    private void stopExport() throws Exception {
        server.unexport("c");
        JsonNode _ = server.run("blockdev-del", "{'node-name': 'c'}");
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
        awaitAssertion(() -> assertEquals(state, child().get("state").asText(), child().toString()));
    }

    private static void awaitAssertion(ThrowingRunnable assertion) {
        await().atMost(Duration.ofMinutes(1)).untilAsserted(assertion);
    }
}
