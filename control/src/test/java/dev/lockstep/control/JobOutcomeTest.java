package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A job succeeds only if its target has the data, also when the target loses writes or the daemon stops.
class JobOutcomeTest extends DaemonFixture {
    private static final String SLOW = "{'job-id': 'j', 'auto-dismiss': false, 'speed': 1, 'device': 'e'%s}";
    private static final String TO_TARGET = ", 'target': 'target', 'sync': 'full'";
    private static final int LAST = SIZE - (64 << 10);

    private FaultDevice remote = new FaultDevice(new Gate(new MemoryDevice(4 * SIZE)));
    private int connections = 1;

    /// Without the option, a stream has unflushed writes that a failure can lose.
    private boolean hasMappingLog;

    @Test
    void a_stop_finishes_a_completed_mirror() throws Exception {
        startMirrorThatIsBehind();
        run("job-complete", "{'id': 'j'}");
        daemon.close();
        assertEquals(-1, Files.mismatch(directory.resolve("disk"), directory.resolve("target")));
    }

    @Slow
    @Test
    void a_stop_fails_if_a_completed_mirror_cannot_finish() throws Exception {
        startMirrorThatIsBehind();
        run("job-pause", "{'id': 'j'}");
        run("job-complete", "{'id': 'j'}");
        assertTrue(assertThrows(IOException.class, daemon::close).toString().contains("cannot complete job 'j'"));
    }

    private void startMirrorThatIsBehind() throws Exception {
        addFile("disk", SIZE);
        addFile("target", SIZE);
        export("e", "disk");
        run("blockdev-mirror", "{'job-id': 'j', 'device': 'e'%s}".formatted(TO_TARGET));
        awaitStatus("ready");
        run("block-job-set-speed", "{'device': 'j', 'speed': 1}");
        fill("e");
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"mirror", "active commit", "commit", "backup", "stream"})
    void a_flush_that_has_failed_for_another_user_is_noticed(String type) throws Exception {
        try (NbdServer _ = serve()) {
            start(type);
            remote.add(Fault.error(Kind.IO).on(Fault.Operation.FLUSH).times(1));
            assertThrows(IOException.class, target()::flush);
            finish(type);
        }
    }

    /// This server's exports have no identity, so an image with the default options flushes each allocating write.
    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_stream_with_the_default_options_fails_only_if_its_own_flush_does(boolean isOwn) throws Exception {
        hasMappingLog = true;
        try (NbdServer _ = serve()) {
            start("stream");
            remote.add(Fault.error(Kind.IO).on(Fault.Operation.FLUSH).times(1));
            if (isOwn) {
                finish("stream");
                return;
            }
            assertThrows(IOException.class, target()::flush);
            run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
            assertEquals("", dismiss());
            assertFalse(node("top").has("backing_file"));
            assertEquals(7, read("e", 0));
            assertEquals(7, read("e", LAST));
            daemon.close();
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"mirror", "active commit", "commit", "backup", "stream"})
    void a_reconnect_with_writes_that_cannot_be_repeated_is_noticed(String type) throws Exception {
        // Only a single connection repeats its unflushed writes.
        connections = 2;
        try (NbdServer _ = serve()) {
            start(type);
            target().write(3 * SIZE, ByteBuffer.allocate(512), WriteFlag.NONE);
        }
        try (NbdServer _ = serve()) {
            Abortable node = (Abortable)
                    Objects.requireNonNull(daemon.graph().node("target")).bare();
            await().atMost(Duration.ofMinutes(1))
                    .until(() ->
                            type.equals("stream") ? node.possibleLosses() > 0 : node.reconnections() >= connections);
            finish(type);
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"mirror", "active commit"})
    void a_target_that_returns_blank_is_not_switched_to(String type) throws Exception {
        try (NbdServer _ = serve()) {
            start(type);
            run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
            awaitStatus("ready");
            run("job-pause", "{'id': 'j'}");
            awaitStatus("standby");
            run("job-complete", "{'id': 'j'}");
        }
        remote.zero(0, SIZE, WriteFlag.NONE);
        FaultDevice.Rule writes =
                remote.add(Fault.delay(Duration.ofNanos(1)).on(Fault.Operation.WRITE, Fault.Operation.FLUSH));
        try (NbdServer _ = serve()) {
            run("job-resume", "{'id': 'j'}");
            assertNotEquals("", dismiss());
            assertEquals(0, writes.hits());
            assertEquals(7, read("e", 0));
            daemon.close();
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"commit", "backup"})
    void unflushed_data_is_written_again_on_a_new_connection(String type) throws Exception {
        try (NbdServer _ = serve()) {
            start(type);
        }
        FaultDevice.Rule first = remote.add(
                Fault.delay(Duration.ofNanos(1)).on(Fault.Operation.WRITE).in(0, 1));
        try (NbdServer _ = serve()) {
            run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
            assertEquals("", dismiss());
            assertTrue(first.hits() > 0);
            daemon.close();
        }
    }

    @Slow
    @Test
    void a_backup_outlasts_a_reconnect_after_more_data_than_can_be_read_back() throws Exception {
        int size = 640 << 20;
        Gate sevens = new Gate(new FilterDevice(new Gate(new MemoryDevice(size))) {
            @Override
            public void read(long offset, ByteBuffer target) {
                while (target.hasRemaining()) {
                    target.putLong(0x0707070707070707L);
                }
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) {
                return false;
            }

            @Override
            public List<Extent> extents(long offset, long length) {
                return List.of(Extent.of(offset, length, Extent.Kind.DATA));
            }
        });
        FaultDevice disk = new FaultDevice(sevens);
        FaultDevice.Rule held = disk.add(Fault.hold().on(Fault.Operation.READ).in(size - 1, 1));
        daemon.graph().add(new Node("disk", "memory", "", disk, Map.of()));
        remote = new FaultDevice(new Gate(new MemoryDevice(size)));
        try (NbdServer _ = serve()) {
            addTarget();
            run("blockdev-backup", "{'job-id': 'j', 'auto-dismiss': false, 'device': 'disk'%s}".formatted(TO_TARGET));
            await().atMost(Duration.ofMinutes(2)).until(() -> held.hits() > 0);
        }
        try (NbdServer _ = serve()) {
            held.remove();
            assertEquals("", dismiss());
            daemon.close();
        }
    }

    @Slow
    @Test
    void unflushed_data_is_not_written_again_to_another_disk() throws Exception {
        try (NbdServer _ = serve()) {
            start("backup");
        }
        remote.zero(0, SIZE, WriteFlag.NONE);
        FaultDevice.Rule writes = remote.add(Fault.delay(Duration.ofNanos(1)).on(Fault.Operation.WRITE));
        try (NbdServer _ = serve()) {
            run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
            assertNotEquals("", dismiss());
            daemon.close();
            assertEquals(0, writes.hits());
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void an_image_outlasts_a_failed_flush_after_its_stream_has_ended(boolean completes) throws Exception {
        try (NbdServer _ = serve()) {
            start("stream");
            if (completes) {
                run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
            } else {
                run("job-cancel", "{'id': 'j'}");
            }
            assertEquals(completes, dismiss().isEmpty());
            target().flush();
            target().write(3 * SIZE, ByteBuffer.allocate(512), WriteFlag.NONE);
            remote.add(Fault.error(Kind.IO).on(Fault.Operation.FLUSH).times(1));
            assertThrows(IOException.class, target()::flush);
            assertEquals(7, read("e", 0));
            daemon.close();
        }
    }

    private void addTarget() throws Exception {
        add(
                "target",
                "nbd",
                "'export': 'disk', 'reconnect-delay': 60, 'connections': %d, 'server': {'type': 'unix', 'path': '@remote'}"
                        .formatted(connections));
    }

    private NbdServer serve() throws IOException {
        NbdServer server = NbdServer.serve(new Export("disk", new Gate(remote)));
        Address _ = server.listen(new Address.Unix(directory.resolve("remote")));
        return server;
    }

    private Gate target() {
        return new Gate(Objects.requireNonNull(daemon.graph().node("target")).device());
    }

    private void fill(String export) throws IOException {
        for (int at = 0; at < SIZE; at += 64 << 10) {
            write(export, at, 7);
        }
    }

    /// Starts a job to the remote disk, and waits until it has copied its first chunk.
    private void start(String type) throws Exception {
        addTarget();
        addImage("disk", "qcow2", 4 * SIZE, type.endsWith("commit") ? "'backing': 'target'" : "");
        export("e", "disk");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b'}");
        fill("e");
        switch (type) {
            case "mirror" -> run("blockdev-mirror", SLOW.formatted(TO_TARGET));
            case "backup" ->
                run(
                        "blockdev-backup",
                        SLOW.formatted(
                                ", 'target': 'target', 'sync': 'bitmap', 'bitmap': 'b', 'bitmap-mode': 'always'"));
            case "active commit" -> run("block-commit", SLOW.formatted(""));
            case "commit" -> {
                addImage("top", "qcow2", 4 * SIZE, "");
                run("blockdev-snapshot", "{'node': 'disk', 'overlay': 'top'}");
                run("block-commit", SLOW.formatted(", 'top-node': 'disk'"));
            }
            default -> {
                assertEquals("", create("'driver': 'qcow2', 'file': 'target', 'size': " + 4 * SIZE));
                add("top", "qcow2", "'file': 'target', 'mapping-log': " + hasMappingLog);
                run("blockdev-snapshot", "{'node': 'disk', 'overlay': 'top'}");
                run("block-stream", SLOW.formatted(""));
            }
        }
        await().atMost(Duration.ofMinutes(1))
                .until(() -> run("query-jobs", "{}").at("/0/current-progress").asLong() > 0);
    }

    private void finish(String type) throws Exception {
        remote.zero(0, SIZE, WriteFlag.NONE);
        run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
        if (type.equals("mirror") || type.equals("active commit")) {
            awaitStatus("ready");
            run("job-complete", "{'id': 'j'}");
            assertEquals("", dismiss());
            assertEquals(7, read("e", 0));
            assertEquals(7, read("e", LAST));
        } else if (type.equals("stream")) {
            assertNotEquals("", dismiss());
            assertThrows(IOException.class, () -> read("e", 0));
            assertThrows(IOException.class, daemon::close);
            startDaemon();
        } else {
            String error = dismiss();
            assertTrue(error.contains("may have lost writes"), error);
            assertEquals(SIZE, node("disk").at("/dirty-bitmaps/0/count").asLong());
        }
        daemon.close();
    }
}
