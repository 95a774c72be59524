package dev.lockstep.repagent.site;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.intent.WriteIntentFile;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// An agent's bitmaps on used devices, which cannot be deleted if they fail.
@NeedsRoot
@SuppressWarnings("NullAway.Init")
class BitmapDeviceTest {
    private static final int MIB = 1 << 20;
    private static final List<String> VOLUMES = List.of("V1", "V2");

    private final Map<String, Path> devices = new TreeMap<>();
    private HubSite site;
    private SourceHost source;

    @BeforeEach
    void attach(@TempDir(factory = MemoryTempDir.class) Path directory) throws Exception {
        site = new HubSite(directory);
        for (String volume : VOLUMES) {
            Path drive = Files.write(directory.resolve(volume), filled(2 * MIB, 1));
            devices.put(
                    volume,
                    Path.of(Host.run("losetup", "--find", "--show", drive.toString())
                            .strip()));
        }
        site.startHub();
        source = site.addSource("vm1", MIB, VOLUMES.toArray(String[]::new));
    }

    @AfterEach
    void detach() throws Exception {
        try {
            site.close();
        } finally {
            for (Path device : devices.values()) {
                Host.run("blockdev", "--setrw", device.toString());
                Host.run("losetup", "--detach", device.toString());
            }
        }
    }

    private static byte[] filled(int length, int value) {
        byte[] data = new byte[length];
        Arrays.fill(data, (byte) value);
        return data;
    }

    private static void store(Path device, byte[] data) throws IOException {
        Files.write(device, data, StandardOpenOption.WRITE, StandardOpenOption.SYNC);
    }

    private Path bitmap(String volume) {
        return source.stateDirectory().resolve(volume + ".repagent");
    }

    private void assertReplicates(String mark) throws IOException {
        site.mark("vm1", mark);
        for (String volume : VOLUMES) {
            assertArrayEquals(source.contents(volume), site.read("vm1/%s@%s".formatted(volume, mark)));
        }
    }

    /// Leaves the machine protected, with bitmaps on the devices that have no marks.
    private void protectOnDevices() throws IOException {
        source.start();
        assertReplicates("first");
        source.stop();
        for (var device : devices.entrySet()) {
            Path bitmap = bitmap(device.getKey());
            store(device.getValue(), Files.readAllBytes(bitmap));
            Files.delete(bitmap);
            Files.createSymbolicLink(bitmap, device.getValue());
        }
        source.start();
        assertReplicates("on-devices");
    }

    private void setDevices(String option) throws Exception {
        for (Path device : devices.values()) {
            Host.run("blockdev", option, device.toString());
        }
    }

    /// Kills the agent. The next one finds files with the contents of the devices.
    private void kill() throws IOException {
        for (var device : devices.entrySet()) {
            Files.delete(bitmap(device.getKey()));
            Files.write(bitmap(device.getKey()), Files.readAllBytes(device.getValue()));
        }
        source.kill();
    }

    @Test
    void a_used_device_needs_a_blank_first_mib() throws IOException {
        Path device = Objects.requireNonNull(devices.get("V1"));
        store(device, new byte[MIB - 1]);
        assertThrows(BlockException.class, () -> WriteIntentFile.open(device, MIB));
        store(device, new byte[MIB]);
        WriteIntentFile.open(device, MIB).close();
        assertTrue(WriteIntentFile.recordedDiskBytes(device).isPresent());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void writes_fail_until_the_hub_is_back(boolean isSilent) throws Exception {
        protectOnDevices();
        if (isSilent) {
            source.link.setRate(1);
        } else {
            site.stopHub();
        }
        setDevices("--setro");
        site.setSpeed(20);

        BlockException refused = assertThrows(BlockException.class, () -> source.write("V1", 0, filled(4096, 2)));

        assertTrue(refused.getMessage().contains("reconnect the hub"), refused.getMessage());
        assertFalse(source.guest("V1").writeNow(0, ByteBuffer.wrap(filled(4096, 2))));
        assertArrayEquals(new byte[MIB], source.contents("V1"));
        if (isSilent) {
            source.link.setRate(SlowLink.UNLIMITED);
        } else {
            site.startHub();
        }
        assertReplicates("reconnected");
        source.write("V1", 0, filled(4096, 3));
        assertReplicates("without-bitmaps");
    }

    @Test
    void with_a_hub_writes_continue_and_a_restart_does_not_trust_the_bitmaps() throws Exception {
        protectOnDevices();
        setDevices("--setro");
        for (String volume : VOLUMES) {
            source.write(volume, 0, filled(4096, 2));
        }
        site.stopHub();
        source.write("V1", 4096, filled(4096, 3));
        kill();

        site.startHub();
        source.start();

        assertReplicates("restarted");
    }

    @Test
    void a_fence_is_stored_once_the_devices_work_again() throws Exception {
        protectOnDevices();
        source.link.cut();
        site.await(() -> !site.status("vm1").path("connected").asBoolean());
        site.execute("hub-recover", "vm1");
        setDevices("--setro");
        source.link.heal();
        site.await(() -> source.status().problem().contains("lockstep hub failback"));
        setDevices("--setrw");
        site.pass(Duration.ofSeconds(30));
        kill();
        site.stopHub();

        source.start();

        BlockException refused = assertThrows(BlockException.class, () -> source.write("V1", 0, filled(4096, 2)));
        assertEquals(BlockException.Kind.DENIED, refused.kind());
    }
}
