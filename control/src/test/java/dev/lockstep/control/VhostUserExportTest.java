package dev.lockstep.control;

import static dev.lockstep.export.vhost.TestFrontEnd.IOERR;
import static dev.lockstep.export.vhost.TestFrontEnd.OK;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.Slow;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.export.vhost.TestFrontEnd;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.ResourceLock;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import tools.jackson.databind.JsonNode;

/// Tests the commands for vhost-user-blk exports.
@ResourceLock(TestFrontEnd.SHARED_MEMORY)
final class VhostUserExportTest extends DaemonFixture {
    private static final String ADDRESS = "'addr': {'type': 'unix', 'path': '@v.sock'}";

    private static String arguments(String type, String more) {
        return "{'type': '%s', 'id': 'e', 'node-name': 'disk', %s}".formatted(type, more);
    }

    private Path serve(String more) throws Exception {
        run("block-export-add", arguments("vhost-user-blk", ADDRESS + more));
        return directory.resolve("v.sock");
    }

    @Test
    void an_export_is_independent_of_the_nbd_server_and_is_removed_like_any_other() throws Exception {
        addFile("disk", SIZE);
        Path socket = serve(", 'writable': true");
        run("nbd-server-stop", "{}");
        try (TestFrontEnd guest = new TestFrontEnd()) {
            guest.connect(socket);
            assertEquals(OK, guest.write(4096, 7));
            assertEquals(7, Files.readAllBytes(directory.resolve("disk"))[4096]);
            JsonNode listed = run("query-block-exports", "{}").get(0);
            assertEquals("vhost-user-blk", listed.get("type").asString());
            assertEquals(
                    4096, run("query-blockstats", "{}").at("/0/stats/wr_bytes").asLong());

            assertRejected("still in use", "block-export-del", "{'id': 'e'}");
            run("block-export-del", "{'id': 'e', 'mode': 'hard'}");
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> daemon.events().toString().contains("BLOCK_EXPORT_DELETED"));
        }
        assertFalse(Files.exists(socket));
        run("blockdev-del", "{'node-name': 'disk'}");
    }

    @Test
    void an_inherited_socket_is_served_and_keeps_listening_afterwards() throws Exception {
        addFile("disk", SIZE);
        Path path = directory.resolve("v.sock");
        int socket = Libc.call("socket", 1, 1 | Descriptor.O_CLOEXEC, 0);
        try (Descriptor _ = new Descriptor(socket);
                Arena arena = Arena.ofConfined()) {
            // A `struct sockaddr_un` begins with AF_UNIX in two bytes.
            String address = "\1\0" + path;
            assertEquals(0, Libc.call("bind", socket, Libc.text(arena, address), address.length()));
            for (int start = 0; start < 2; start++) {
                String inherited = "'addr': {'type': 'fd', 'str': '%d'}".formatted(Libc.call("dup", socket));
                run("block-export-add", arguments("vhost-user-blk", inherited));
                try (TestFrontEnd guest = new TestFrontEnd()) {
                    guest.connect(path);
                    assertEquals(0, guest.read(0));
                }
                run("block-export-del", "{'id': 'e', 'mode': 'hard'}");
                await().atMost(Duration.ofMinutes(1))
                        .until(() -> run("query-block-exports", "{}").isEmpty());
            }
        }
    }

    @Test
    void a_resize_is_announced() throws Exception {
        addFile("disk", SIZE);
        try (TestFrontEnd guest = new TestFrontEnd()) {
            guest.connect(serve(", 'writable': true"));
            // The size may have changed while a front end that has not asked for it was disconnected.
            guest.awaitConfigChange();
            assertEquals(SIZE, guest.capacity());
            run("block_resize", "{'node-name': 'disk', 'size': %d}".formatted(2 * SIZE));
            guest.awaitConfigChange();
            assertEquals(2 * SIZE, guest.capacity());
            assertEquals(OK, guest.write(SIZE, 1));
        }
    }

    @Test
    void a_read_only_export_fails_writes_and_the_block_size_is_enforced() throws Exception {
        addFile("disk", SIZE);
        try (TestFrontEnd guest = new TestFrontEnd()) {
            guest.connect(serve(", 'logical-block-size': 4096"));
            assertEquals(IOERR, guest.write(0, 1));
            assertEquals(0, guest.read(0));
            assertEquals(-1, guest.read(512));
        }
    }

    @ParameterizedTest
    @CsvSource({
        "file, true, false, false",
        "qcow2, true, false, false",
        "qcow2, false, false, true",
        "qcow2, false, true, false"
    })
    void unflushed_writes_count_as_lost_after_a_kill_only_if_the_process_buffered_them(
            String driver, boolean hasLog, boolean writethrough, boolean lost) throws Exception {
        if (driver.equals("file")) {
            addFile("disk", SIZE);
        } else {
            addImage("disk", driver, SIZE, "'mapping-log': " + hasLog);
        }
        Path socket = serve(", 'writable': true, 'writethrough': " + writethrough);
        try (TestFrontEnd guest = new TestFrontEnd()) {
            guest.connect(socket);
            assertEquals(OK, guest.write(0, 1));
            // A connection that ends in order flushes.
            guest.connect(socket);
            assertEquals(OK, guest.write(0, 2));
            guest.restoreInflightArea(guest.saveInflightArea());
            guest.connect(socket);
            assertEquals(lost ? IOERR : OK, guest.flush());
        }
    }

    @ParameterizedTest
    @CsvSource({"file, false, false", "file, true, true", "memory, false, true"})
    void a_restart_fails_the_guest_only_if_the_last_flush_has_failed_or_the_disk_was_in_memory(
            String driver, boolean flushFails, boolean lost) throws Exception {
        try (TestFrontEnd guest = new TestFrontEnd()) {
            if (driver.equals("memory")) {
                add("base", driver, "'size': " + SIZE);
            } else {
                addFile("base", SIZE);
            }
            String rules = flushFails ? "{'event': 'flush_to_disk', 'errno': 5}" : "";
            add("disk", "blkdebug", "'image': 'base', 'inject-error': [%s]".formatted(rules));
            Path socket = serve(", 'writable': true");
            guest.connect(socket);
            assertEquals(OK, guest.write(0, 1));
            if (flushFails) {
                assertThrows(IOException.class, daemon::close);
            } else {
                guest.connect(socket);
                assertEquals(1, guest.read(0));
                daemon.close();
            }
            startDaemon();
            add("disk", driver, driver.equals("memory") ? "'size': " + SIZE : "'filename': '@base'");
            guest.connect(serve(", 'writable': true"));
            assertEquals(lost ? -1 : 1, guest.read(0));
        }
    }

    @ParameterizedTest
    @CsvSource({"file, false, false", "qcow2, false, true", "qcow2, true, false"})
    void buffered_writes_count_as_lost_if_the_guest_migrates_while_the_server_is_down(
            String driver, boolean flushed, boolean lost) throws Exception {
        if (driver.equals("file")) {
            addFile("disk", SIZE);
        } else {
            addImage("disk", driver, SIZE, "");
        }
        Path socket = serve(", 'writable': true, 'num-queues': 2");
        try (TestFrontEnd guest = new TestFrontEnd()) {
            guest.connect(socket);
            assertEquals(OK, guest.write(0, 1));
            guest.migrate();
            guest.connect(socket);
            assertEquals(OK, guest.write(0, 2));
            if (flushed) {
                assertEquals(OK, guest.flush());
            }
            guest.migrateWithoutServer();
            guest.connect(socket);
            assertEquals(lost ? -1 : 2, guest.read(0));
        }
    }

    @Slow
    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '"', textBlock = """
        vhost-user-blk | 'writable': true                          | Parameter 'addr' is missing
        vhost-user-blk | 'addr': {'type': 'unix'}                  | Parameter 'addr.path' is missing
        vhost-user-blk | 'addr': {'type': 'fd', 'str': 'x'}        | named 'x' has not been found
        vhost-user-blk | 'addr': {'type': 'fd', 'str': '999999'}   | not a Unix socket
        vhost-user-blk | 'addr': {'type': 'unix', 'path': '@a/b'}  | No such file or directory
        vhost-user-blk | 'addr': {'type': 'unix', 'path': '@disk'} | a file with that name exists
        vhost-user-blk | ADDRESS, 'num-queues': 0                  | must be greater than 0
        vhost-user-blk | ADDRESS, 'logical-block-size': 1000       | must be a power of 2
        vhost-user-blk | ADDRESS, 'name': 'n'                      | Parameter 'name' is unexpected
        vhost-user-blk | ADDRESS, 'growable': true                 | Parameter 'growable' is unexpected
        nbd            | 'num-queues': 2                           | Parameter 'num-queues' is unexpected
        fuse           | 'growable': true                          | Parameter 'mountpoint' is missing
        fuse           | 'mountpoint': '@none'                     | No such file or directory
        fuse           | 'mountpoint': '@'                         | is not a regular file
        """)
    void invalid_arguments_are_rejected_and_leave_nothing_behind(String type, String more, String reason)
            throws Exception {
        addFile("disk", SIZE);
        assertRejected(reason, "block-export-add", arguments(type, more.replace("ADDRESS", ADDRESS)));
        run("blockdev-del", "{'node-name': 'disk'}");
        assertFalse(Files.exists(directory.resolve("v.sock")));
    }
}
