package dev.lockstep.repagent.history;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// A client reads the oldest recovery point while the journal outgrows `--space`, and a later point is kept.
@Slow
class DeletionOrderTest {
    private static final int BYTES = 64 << 10;

    private final HubSite site;
    private final SourceHost source;
    private int fill;

    DeletionOrderTest(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        site = new HubSite(directory);
        source = site.addSource("vm1", 16 * BYTES, "V1");
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    private byte[] data(int bytes) {
        byte[] data = new byte[bytes];
        Arrays.fill(data, (byte) ++fill);
        return data;
    }

    /// Creates a point, and then gives its segment before-images of this size.
    private void markAndWrite(String name, int bytes) throws IOException {
        site.mark("vm1", name);
        source.write("V1", 0, data(bytes));
    }

    /// Returns the names that remain after the client has left, of a journal that may have ten times [#BYTES].
    private List<String> overflow(int olderBytes, int laterBytes) throws IOException {
        site.spaceBytes = 10 * BYTES;
        site.startHub();
        source.start();
        source.write("V1", 0, data(16 * BYTES));
        markAndWrite("older", olderBytes);
        try (BlockDevice _ = site.connect("vm1/V1@older")) {
            site.mark("vm1", "kept");
            source.stop();
            source.disks.get("V1").rot(0, ByteBuffer.wrap(data(4096)));
            source.startWithChangedFiles();
            markAndWrite("next", 4096);
            markAndWrite("later", laterBytes);
            site.mark("vm1", "newest");
            site.await(() -> error().contains("an NBD client"));
            // The guest no longer counts as writing.
            site.pass(Duration.ofSeconds(15));
        }
        site.await(() -> error().contains("deleted early") && !error().contains("exceeds"));
        return site.names("vm1");
    }

    private String error() throws IOException {
        return site.status("vm1").path("error").asString();
    }

    @Test
    void later_points_stay_if_deleting_the_older_ones_is_enough() throws IOException {
        assertEquals(List.of("kept", "next", "later", "newest"), overflow(4 * BYTES, 8 * BYTES));
    }

    @Test
    void an_older_point_does_not_outlast_later_ones() throws IOException {
        List<String> names = overflow(BYTES, 12 * BYTES);
        assertTrue(names.getFirst().equals("kept") && !names.contains("later"), names.toString());
    }
}
