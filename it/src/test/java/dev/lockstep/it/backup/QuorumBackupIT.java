package dev.lockstep.it.backup;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Tool;
import dev.lockstep.it.storage.QuorumServers;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import org.junit.jupiter.api.Test;

/// Backups of a quorum whose server is killed, taken over, or exchanged for the previous release.
@Slow
@NeedsPeers
class QuorumBackupIT extends QuorumServers {
    private final Path previous = Releases.launcher(Releases.PREVIOUS);

    /// Takes a backup of a type, and compares its restored disk with the expected one.
    private void assertBacksUp(String server, String type) throws IOException {
        String output = Tool.succeed(words("backup run --repo @repo --monitor unix:@%s.qmp".formatted(server)));
        assertTrue(output.contains(type), output);
        Path restored = directory.resolve("restored.raw");
        Files.deleteIfExists(restored);
        Tool.succeed(words("backup restore --repo @repo " + restored));
        assertArrayEquals(expected, Files.readAllBytes(restored));
    }

    @Test
    void the_backup_after_the_loss_of_the_serving_host_is_incremental() throws IOException {
        Path local = file("a");
        Path second = file("b");
        Lockstep export = serve("b", second.toString());
        Lockstep _ = serve(previous, "c", "-f raw " + file("c"));
        Lockstep lost = serve("one", "quorum:2/3:%s:%s:%s".formatted(local, uri("b"), uri("c")));
        write("one", 0);
        assertBacksUp("one", "full");
        write("one", 2 * WRITE_BYTES);
        lost.kill9();

        assertEquals(0, export.terminate());
        // Without a format, the export is a raw node above the quorum.
        Lockstep _ = serve(Releases.TESTED, "two", "quorum:2/3:%s:%s:%s".formatted(uri("a"), second, uri("c")));
        write("two", 4 * WRITE_BYTES);
        assertBacksUp("two", "incremental");
    }

    @Test
    void a_command_on_the_stopped_quorum_is_tracked_and_the_previous_release_drops_the_bitmap() throws IOException {
        String mirror = "quorum:1/2:%s:%s".formatted(file("a"), file("b"));
        Lockstep server = serve(previous, "disk", "-f raw " + mirror);
        write("disk", 0);
        assertEquals(0, server.terminate());
        server = serve("disk", mirror);
        assertBacksUp("disk", "full");
        assertEquals(0, server.terminate());

        Tool.succeed("io", "-f", "raw", "-c", "write -P 7 128k 4k", mirror);
        Arrays.fill(expected, 128 << 10, 132 << 10, (byte) 7);
        server = serve("disk", mirror);
        assertBacksUp("disk", "incremental");
        assertEquals(0, server.terminate());

        server = serve(previous, "disk", "-f raw " + mirror);
        write("disk", 4 * WRITE_BYTES);
        assertEquals(0, server.terminate());
        Lockstep _ = serve("disk", mirror);
        assertBacksUp("disk", "full");
    }
}
