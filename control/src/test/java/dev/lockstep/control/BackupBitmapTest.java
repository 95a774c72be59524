package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests backups that leave their uncopied blocks marked in a dirty bitmap.
class BackupBitmapTest {
    private static final int UNIT = 64 << 10;
    private static final int SIZE = 64 * UNIT;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    private Path directory;

    private final byte[] expected = new byte[SIZE];
    private Monitored daemon;
    private RemoteDevice client;

    @BeforeEach
    void serve() throws Exception {
        new Random(7).nextBytes(expected);
        Files.write(directory.resolve("disk"), expected);
        Files.write(directory.resolve("copy"), new byte[SIZE]);
        daemon = new Monitored(directory);
        for (String name : List.of("disk", "copy")) {
            run(
                    "blockdev-add",
                    "{'driver': 'file', 'node-name': '%s', 'filename': '%s'}".formatted(name, directory.resolve(name)));
        }
        run("block-export-add", "{'type': 'nbd', 'id': 'guest', 'node-name': 'disk', 'writable': true}");
        client = daemon.connect("disk");
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'b', 'granularity': 65536}");
    }

    @AfterEach
    void end() throws Exception {
        client.close();
        daemon.close();
    }

    private void run(String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    private void backUp(String target, String sync, long speed) throws Exception {
        run("blockdev-backup", """
            {'job-id': 'j', 'device': 'disk', 'target': '%s', 'sync': '%s', 'speed': %d,
             'bitmap': 'b', 'bitmap-mode': 'always', 'x-perf': {'max-chunk': 65536}}\
            """.formatted(target, sync, speed));
    }

    private void awaitNoJob() {
        await().atMost(TIMEOUT).until(() -> daemon.run("query-jobs", "{}").isEmpty());
    }

    private long done() throws Exception {
        return daemon.run("query-jobs", "{}").at("/0/current-progress").asLong();
    }

    private long marked() throws Exception {
        for (JsonNode node : daemon.run("query-named-block-nodes", "{}")) {
            if (node.get("node-name").asString().equals("disk")) {
                return node.at("/dirty-bitmaps/0/count").asLong();
            }
        }
        throw new AssertionError("no disk");
    }

    private void write(int offset) throws Exception {
        expected[offset]++;
        client.write(offset, ByteBuffer.wrap(expected, offset, 1), WriteFlag.NONE);
    }

    @Test
    void a_backup_resumes_where_the_last_one_was_cancelled() throws Exception {
        backUp("copy", "full", 8 * UNIT);
        await().atMost(TIMEOUT).until(() -> done() > 2 * UNIT);
        write(0);
        write(SIZE - 1);
        long least = SIZE - done();
        run("job-cancel", "{'id': 'j'}");
        awaitNoJob();
        long left = marked();
        assertTrue(left > 0 && left <= least + 2 * UNIT, "%d bytes are marked".formatted(left));
        backUp("copy", "bitmap", 0);
        awaitNoJob();
        assertEquals(0, marked());
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("copy")));
    }

    @Test
    void data_that_the_target_may_have_lost_is_copied_again() throws Exception {
        run("blockdev-add", """
            {'driver': 'blkdebug', 'node-name': 'losing', 'image': 'copy',
             'inject-error': [{'event': 'flush_to_disk'}]}\
            """);
        backUp("losing", "full", 8 * UNIT);
        await().atMost(TIMEOUT).until(() -> done() > 2 * UNIT);
        run("job-cancel", "{'id': 'j'}");
        awaitNoJob();
        assertEquals(SIZE, marked());
    }
}
