package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Tool;
import dev.lockstep.it.pair.Pair;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.zip.ZipEntry;
import java.util.zip.ZipInputStream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests that files written by a released version still open intact, and that the monitor's replies are compatible.
///
/// `released-files.zip` was written by release 0.1.0: an overlay, a pair that was
/// stopped, and the secondary of a pair that was killed between two checkpoints.
class ReleasedFilesIT {
    private static final long SIZE = 1 << 20;

    private static final List<String> MONITOR_COMMANDS = List.of(
            "colo-checkpoint-now",
            "colo-failover",
            "colo-last-pause",
            "colo-resync",
            "colo-status",
            "query-block-exports",
            "query-commands",
            "query-named-block-nodes",
            "query-status",
            "query-version",
            "query-xen-replication-status",
            "quit",
            "x-colo-lost-heartbeat",
            "xen-colo-do-checkpoint",
            "xen-set-replication");

    private static final List<String> STATUS_FIELDS = List.of(
            "name",
            "role",
            "state",
            "epoch",
            "generation",
            "inSync",
            "holdsWrites",
            "bufferedBytes",
            "droppedBytes",
            "buffers",
            "peer",
            "sync",
            "error",
            "export",
            "listen",
            "monitor");

    @TempDir
    Path directory;

    @BeforeEach
    void unpack() throws IOException {
        try (InputStream packed = Objects.requireNonNull(getClass().getResourceAsStream("released-files.zip"));
                ZipInputStream files = new ZipInputStream(packed)) {
            for (@Nullable ZipEntry entry = files.getNextEntry(); entry != null; entry = files.getNextEntry()) {
                Path file = directory.resolve(entry.getName());
                Files.createDirectories(file.getParent());
                Files.copy(files, file);
            }
        }
    }

    @Test
    void an_overlay_shows_its_own_data_and_its_backing_data() {
        assertHolds(
                "overlay",
                directory.resolve("overlay/disk.map").toString(),
                "0x11 0 64k",
                "0x22 64k 4k",
                "0x11 68k 188k",
                "0 256k 64k",
                "0x33 1020k 4k");
    }

    @Test
    void a_stopped_pair_resumes_without_a_resync() throws IOException {
        Path home = directory.resolve("stopped");
        for (String disk : List.of("P.raw", "S.raw")) {
            rename(home.resolve(disk));
        }
        try (Pair pair = new Pair(home, SIZE)) {
            pair.startSecondary("--buffers", home.resolve("buffers").toString(), "--durable");
            Lockstep primary = pair.startPrimary();
            assertHolds("raw", primary.uri(), "0x77 0 512k", "0 512k 512k");
            assertTrue(pair.primaryStatus().get("inSync").asBoolean());
            for (String monitor : List.of(pair.primaryMonitor(), pair.secondaryMonitor())) {
                assertAnswersAsReleased(monitor);
            }
        }
    }

    @Test
    void a_secondary_that_was_killed_fails_over_to_its_last_checkpoint() {
        Path home = directory.resolve("crashed");
        try (Pair pair = new Pair(home, SIZE)) {
            Lockstep secondary =
                    pair.startSecondary("--buffers", home.resolve("buffers").toString(), "--durable");
            assertEquals(3, pair.secondaryStatus().get("epoch").asInt());
            pair.failover().expectSuccess();
            // The secondary's own guest had written and flushed the last value.
            assertHolds("raw", secondary.uri(), "0x44 0 512k", "0x66 512k 64k", "0 576k 448k");
        }
    }

    /// Reads ranges of an image, each given as `PATTERN OFFSET LENGTH`.
    private static void assertHolds(String format, String image, String... ranges) {
        List<String> command = new ArrayList<>(List.of("io", "-f", format, image));
        for (String range : ranges) {
            command.addAll(List.of("-c", "read -P " + range));
        }
        String output = Tool.succeed(command.toArray(String[]::new));
        assertFalse(output.contains("failed"), output);
    }

    /// Updates the disk identity in a state file, which otherwise does not match a copy of its disk.
    private static void rename(Path disk) throws IOException {
        Path lock = disk.resolveSibling(disk.getFileName() + ".lockstep");
        Object key = Files.readAttributes(disk, BasicFileAttributes.class).fileKey();
        Files.writeString(lock, Files.readString(lock).replaceAll("file \\(.*\\)", "file " + key));
    }

    private static void assertAnswersAsReleased(String address) {
        try (Monitor monitor = new Monitor(address)) {
            List<String> commands = monitor.execute("query-commands", "{}").findValuesAsString("name");
            assertTrue(commands.containsAll(MONITOR_COMMANDS), commands::toString);
            JsonNode status = monitor.execute("colo-status", "{}");
            assertTrue(STATUS_FIELDS.stream().allMatch(status::has), status::toString);
        }
    }
}
