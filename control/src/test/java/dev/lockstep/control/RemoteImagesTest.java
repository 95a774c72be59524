package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests images whose backing image or data file is on an NBD server that restarts.
class RemoteImagesTest extends DaemonFixture {
    private static final String URI = "nbd+unix:///r?socket=@remote/nbd.sock";
    private static final String NODE = "'export': 'r', 'server': {'type': 'unix', 'path': '@remote/nbd.sock'}";

    private @Nullable Monitored remote;
    private byte pattern = 7;

    @Test
    void a_stream_and_its_guest_outlast_a_restart_of_the_base() throws Exception {
        startRemote(SIZE, true);
        createTop("qcow2", "backing_fmt=raw,backing_file=" + URI);
        serveTop("qcow2", "");
        stopRemote();
        run("block-stream", "{'job-id': 'j', 'device': 'e', 'auto-dismiss': false}");
        try (RemoteDevice guest = daemon.connect("e")) {
            ByteBuffer bytes = ByteBuffer.allocate(512);
            var waiting = guest.startRead(0, bytes);
            startRemote(SIZE, false);
            waiting.await();
            assertEquals(7, bytes.get(0));
        }
        assertEquals("", dismiss());
        stopRemote();
        assertEquals(7, read("e", SIZE - 512));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(ints = {SIZE / 2, 2 * SIZE})
    void a_base_of_another_size_is_rejected_until_the_original_returns(int size) throws Exception {
        startRemote(SIZE, true);
        add("base", "nbd", NODE + ", 'read-only': true, 'reconnect-delay': 0");
        startRemote(size, true);
        await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> {
            var error = assertThrows(BlockException.class, () -> DiskModel.read(base(), 0, 1));
            assertTrue(error.toString().contains(size + " bytes instead of"), error::toString);
        });
        startRemote(SIZE, true);
        await().atMost(Duration.ofMinutes(1)).ignoreExceptions().until(() -> DiskModel.read(base(), 0, 1)[0] == 7);
    }

    @Slow
    @Test
    void a_base_with_other_contents_is_rejected_until_the_original_returns() throws Exception {
        startRemote(SIZE, true);
        add("base", "nbd", NODE + ", 'read-only': true, 'reconnect-delay': 0");
        assertEquals(7, DiskModel.read(base(), 0, 1)[0]);
        pattern = 8;
        startRemote(SIZE, true);
        await().atMost(Duration.ofMinutes(1)).until(() -> {
            var error = assertThrows(BlockException.class, () -> DiskModel.read(base(), SIZE / 2, 1));
            return error.toString().contains("has other contents");
        });
        pattern = 7;
        startRemote(SIZE, true);
        await().atMost(Duration.ofMinutes(1)).ignoreExceptions().until(() -> DiskModel.read(base(), 0, 1)[0] == 7);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_reopened_node_reconnects_only_if_it_is_read_only(boolean readOnly) throws Exception {
        startRemote(SIZE, true);
        add("base", "nbd", NODE + ", 'read-only': " + !readOnly);
        run(
                "blockdev-reopen",
                "{'options': [{'driver': 'nbd', 'node-name': 'base', %s, 'read-only': %s}]}".formatted(NODE, readOnly));
        startRemote(SIZE, true);
        if (readOnly) {
            assertEquals(7, DiskModel.read(base(), 0, 1)[0]);
        } else {
            assertThrows(BlockException.class, () -> DiskModel.read(base(), 0, 1));
        }
    }

    @Test
    void an_export_that_a_snapshot_has_made_a_base_reconnects() throws Exception {
        startRemote(SIZE, true);
        add("base", "raw", "'file': {'driver': 'nbd', %s}".formatted(NODE));
        export("e", "base");
        write("e", 0, 8);
        run("blockdev-snapshot-sync", "{'node-name': 'base', 'snapshot-node-name': 'top', 'snapshot-file': '@top'}");
        startRemote(SIZE, true);
        assertEquals(7, read("e", SIZE / 2));
    }

    @ParameterizedTest
    @ValueSource(strings = {"ignore", "unmap"})
    void a_stream_leaves_none_of_the_old_contents_of_the_data_export(String discard) throws Exception {
        startRemote(2 * SIZE, true);
        addImage("template", "qcow2", SIZE / 2, "");
        export("t", "template");
        write("t", 0, 1);
        daemon.unexport("t");
        createTop("overlay", "backing_file=template.img,data_file=" + URI);
        serveTop("overlay", "'backing': 'template', 'discard': '%s',".formatted(discard));
        write("e", 200_000, 2);
        assertEquals("", runJob("block-stream", "'device': 'e'", false));
        byte[] expected = new byte[2 * SIZE];
        Arrays.fill(expected, 0, 64 << 10, (byte) 1);
        Arrays.fill(expected, 200_000, 200_000 + (64 << 10), (byte) 2);
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("remote/disk")));
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 60})
    void the_map_claims_no_cluster_that_the_data_export_has_lost(int reconnectDelay) throws Exception {
        startRemote(SIZE, true);
        Files.write(directory.resolve("template"), new byte[SIZE]);
        createTop("overlay", "backing_file=template,backing_fmt=raw,data_file=" + URI);
        serveTop("overlay", "'data-file': {'reconnect-delay': %d},".formatted(reconnectDelay));
        try (RemoteDevice guest = daemon.connect("e")) {
            guest.write(0, ByteBuffer.allocate(1024), WriteFlag.NONE);
            guest.write(512, ByteBuffer.allocate(1024).put(0, (byte) 1), WriteFlag.NONE);
            startRemote(SIZE, true);
            assertThrows(BlockException.class, guest::flush);
        }
        assertThrows(IOException.class, daemon::close);
        startDaemon();
        serveTop("overlay", "");
        assertEquals(0, read("e", 8192));
    }

    @Test
    void the_map_claims_no_cluster_after_a_failed_flush_of_the_data_export() throws Exception {
        startRemote(SIZE, true);
        Files.write(directory.resolve("template"), new byte[SIZE]);
        createTop("overlay", "backing_file=template,backing_fmt=raw,data_file=" + URI);
        var _ = remote.run("blockdev-add", """
            {'driver': 'raw', 'node-name': 'f', 'file': {'driver': 'blkdebug', 'image': 'r',
             'inject-error': [{'event': 'write_aio', 'iotype': 'flush', 'once': true}]}}""");
        var _ = remote.run("block-export-add", exportOf("once", "f"));
        serveTop("overlay", "'data-file': {'driver': 'nbd', %s},".formatted(NODE.replace("'r'", "'once'")));
        try (RemoteDevice guest = daemon.connect("e")) {
            guest.write(0, ByteBuffer.allocate(64 << 10).put(0, (byte) 1), WriteFlag.NONE);
            assertThrows(BlockException.class, guest::flush);
            assertThrows(BlockException.class, guest::flush);
        }
        assertThrows(IOException.class, daemon::close);
        startDaemon();
        serveTop("overlay", "");
        assertEquals(0, read("e", 0));
    }

    private RemoteDevice base() {
        return (RemoteDevice) daemon.graph().node("base").bare();
    }

    /// Starts or restarts the server, with a disk in which every byte is [#pattern].
    private void startRemote(int size, boolean writable) throws Exception {
        stopRemote();
        Path home = Files.createDirectories(directory.resolve("remote"));
        byte[] contents = new byte[size];
        Arrays.fill(contents, pattern);
        Path disk = Files.write(home.resolve("disk"), contents);
        remote = new Monitored(home);
        var _ = remote.run("blockdev-add", "{'driver': 'file', 'node-name': 'r', 'filename': '%s'}".formatted(disk));
        var _ = remote.run(
                "block-export-add",
                exportOf("x", "r").replace("'name': 'x',", "").replace("true", "" + writable));
    }

    private void stopRemote() throws IOException {
        if (remote != null) {
            remote.close();
            remote = null;
            // The daemon leaves the file, and a process that another test is starting may still hold the socket.
            Files.deleteIfExists(directory.resolve("remote/nbd.sock"));
        }
    }

    @AfterEach
    @Override
    void stopDaemon() throws IOException {
        try {
            daemon.close();
        } finally {
            stopRemote();
        }
    }

    private void createTop(String format, String options) throws Exception {
        String file = directory.resolve("top").toString();
        var request = new NewImage.Request(format, List.of(options.replace("@", directory + "/")), SIZE, null, null);
        NewFile.Undoing _ = NewFile.of(file, Inherited.NOTHING)
                .with(BlankCheck.FORCED)
                .create(NewImage.of(request, new NewImage.Unchecked(file, UserObjects.NONE)));
    }

    private void serveTop(String format, String options) throws Exception {
        add("top", format, options + "'file': {'driver': 'file', 'filename': '@top'}");
        export("e", "top");
    }
}
