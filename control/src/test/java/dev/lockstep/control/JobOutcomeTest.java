package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.time.Duration;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A job succeeds only if its target has the data, also when the target loses writes or the daemon stops.
class JobOutcomeTest extends DaemonFixture {
    private static final String SLOW = "{'job-id': 'j', 'auto-dismiss': false, 'speed': 1, 'device': 'e'%s}";
    private static final String TO_TARGET = ", 'target': 'target', 'sync': 'full'";
    private static final int LAST = SIZE - (64 << 10);

    private final FaultDevice remote = new FaultDevice(new Gate(new MemoryDevice(4 * SIZE)));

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

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"mirror", "active commit", "commit", "backup", "stream"})
    void a_reconnect_with_unverifiable_writes_is_noticed(String type) throws Exception {
        try (NbdServer _ = serve()) {
            start(type);
            // Overlapping writes with different bounds cannot be read back.
            target().write(3 * SIZE, ByteBuffer.allocate(1024), WriteFlag.NONE);
            target().write(3 * SIZE, ByteBuffer.allocate(512), WriteFlag.NONE);
        }
        try (NbdServer _ = serve()) {
            finish(type);
        }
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
        add("target", "nbd", "'export': 'disk', 'reconnect-delay': 60, 'server': {'type': 'unix', 'path': '@remote'}");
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
                add("top", "qcow2", "'file': 'target'");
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
        } else {
            String error = dismiss();
            assertTrue(error.contains("may have lost writes"), error);
            assertEquals(SIZE, node("disk").at("/dirty-bitmaps/0/count").asLong());
        }
        daemon.close();
    }
}
