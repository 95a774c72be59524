package dev.lockstep.repagent.site;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.intent.WriteIntentFile;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Arrays;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// An agent's bitmap on a used device, which cannot be deleted if it fails.
@NeedsRoot
@SuppressWarnings("NullAway.Init")
class BitmapDeviceTest {
    private static final int MIB = 1 << 20;

    private HubSite site;
    private SourceHost source;
    private String loop;

    @BeforeEach
    void attach(@TempDir(factory = MemoryTempDir.class) Path directory) throws Exception {
        Path drive = Files.write(directory.resolve("drive"), filled(2 * MIB, 1));
        loop = Host.run("losetup", "--find", "--show", drive.toString()).strip();
        site = new HubSite(directory);
        site.startHub();
        source = site.addSource("vm1", MIB, "V1");
    }

    @AfterEach
    void detach() throws Exception {
        try {
            site.close();
        } finally {
            Host.run("blockdev", "--setrw", loop);
            Host.run("losetup", "--detach", loop);
        }
    }

    private static byte[] filled(int length, int value) {
        byte[] data = new byte[length];
        Arrays.fill(data, (byte) value);
        return data;
    }

    private void assertReplicates(String mark) throws IOException {
        site.mark("vm1", mark);
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1@" + mark));
    }

    private void stopHub() throws IOException {
        site.stopHub();
        site.await(() -> !source.status().problem().isEmpty());
    }

    @Test
    void a_used_device_needs_a_blank_first_mib() throws IOException {
        Path device = Path.of(loop);
        Files.write(device, new byte[MIB - 1], StandardOpenOption.WRITE, StandardOpenOption.SYNC);
        assertThrows(BlockException.class, () -> WriteIntentFile.open(device, MIB));
        Files.write(device, new byte[MIB], StandardOpenOption.WRITE, StandardOpenOption.SYNC);
        WriteIntentFile.open(device, MIB).close();
        assertTrue(WriteIntentFile.recordedDiskBytes(device).isPresent());
    }

    @Test
    void no_write_passes_a_failed_bitmap_until_the_hub_has_voided_it() throws Exception {
        source.start();
        assertReplicates("first");
        source.stop();
        Path log = source.stateDirectory().resolve("V1.repagent");
        Files.write(Path.of(loop), Files.readAllBytes(log), StandardOpenOption.WRITE, StandardOpenOption.SYNC);
        Files.delete(log);
        Files.createSymbolicLink(log, Path.of(loop));
        source.start();
        assertReplicates("on-device");

        stopHub();
        Host.run("blockdev", "--setro", loop);
        BlockException refused = assertThrows(BlockException.class, () -> source.write("V1", 0, filled(4096, 2)));
        assertTrue(refused.getMessage().contains("reconnect the hub"), refused.getMessage());
        assertTrue(Files.isSymbolicLink(log));

        site.startHub();
        assertReplicates("reconnected");
        source.write("V1", 0, filled(4096, 3));
        assertReplicates("without-bitmap");

        stopHub();
        source.write("V1", 4096, filled(4096, 4));
        Files.delete(log);
        Files.write(log, Files.readAllBytes(Path.of(loop)));
        source.kill();
        site.startHub();
        source.start();
        site.await(() -> source.status().problem().contains("is an older copy"));
        String agent = source.status().problem().replaceAll(".*hub accept vm1 (\\w+).*", "$1");
        site.execute("hub-accept", "vm1", "agent", agent);
        assertReplicates("restarted");
    }
}
