package dev.lockstep.repagent.hub.failover;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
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
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// What the hub keeps or refuses before it overwrites or deletes data.
@Slow
class OverwrittenDataTest {
    private static final int BYTES = 1 << 20;

    private final Random random = new Random(Seeds.get());
    private HubSite site;
    private SourceHost source;

    @BeforeEach
    void protect(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        site = new HubSite(directory);
        site.keep = Duration.ofHours(1);
        site.startHub();
        source = site.addSource("vm1", BYTES, "V1");
        source.start();
        source.write("V1", 0, data(BYTES));
        site.mark("vm1", "first");
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    private byte[] data(int length) {
        byte[] data = new byte[length];
        random.nextBytes(data);
        return data;
    }

    /// Cuts the link, lets both guests write, and returns the data on the hub.
    private byte[] diverge() throws IOException {
        source.link.cut();
        site.awaitState("vm1", "behind");
        source.write("V1", 0, data(BYTES / 2));
        site.execute("hub-recover", "vm1");
        try (RemoteDevice guest = site.connect("vm1/V1")) {
            guest.write(BYTES / 2 - 512, ByteBuffer.wrap(data(4096)), WriteFlag.DURABLE);
        }
        return site.read("vm1/V1");
    }

    private List<String> keptNames() throws IOException {
        return site.names("vm1").stream()
                .filter(name -> name.startsWith("unreplicated-"))
                .toList();
    }

    private String awaitStatus(String key, String fragment) throws IOException {
        site.await(() -> site.status("vm1").path(key).asString().contains(fragment));
        return site.status("vm1").path(key).asString();
    }

    private String waitingAgent() throws IOException {
        return awaitStatus("advice", "hub accept").replaceAll(".*hub accept vm1 (\\w+).*", "$1");
    }

    private void assertFailedBack(byte[] expected) throws IOException {
        site.awaitState("vm1", "protected");
        assertArrayEquals(expected, source.contents("V1"));
        assertArrayEquals(expected, site.read("vm1/V1"));
    }

    private void assertKept(byte[] expected) throws IOException {
        assertEquals(1, keptNames().size());
        assertArrayEquals(expected, site.read("vm1/V1@" + keptNames().getFirst()));
        awaitStatus("advice", keptNames().getFirst());
    }

    @Test
    void a_failback_keeps_the_unreplicated_writes() throws IOException {
        byte[] recovered = diverge();
        byte[] old = source.contents("V1");
        site.execute("hub-return", "vm1");
        source.link.heal();
        assertFailedBack(recovered);
        assertKept(old);
    }

    @Test
    void a_failback_after_a_planned_failover_keeps_nothing() throws IOException {
        site.execute("hub-recover", "vm1");
        site.execute("hub-return", "vm1");
        assertFailedBack(source.contents("V1"));
        assertEquals("nothing", site.status("vm1").path("advice").asString());
    }

    @ParameterizedTest
    @ValueSource(ints = {8, 14, 20, 28, 36, 44, 56})
    void the_unreplicated_writes_survive_a_power_cut_of_both_hosts(int changes) throws IOException {
        byte[] recovered = diverge();
        byte[] old = source.contents("V1");
        site.execute("hub-return", "vm1");
        site.drive.stopAfter(changes);
        source.link.heal();
        site.await(() -> site.status("vm1").path("error").isString()
                || !site.state("vm1").equals("returning"));
        site.killHub(true);
        source.kill();
        source.drive.cutPower(random);
        site.startHub();
        source.start();
        assertFailedBack(recovered);
        assertKept(old);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_hub_without_space_waits_for_space_or_the_option(boolean discards) throws IOException {
        byte[] recovered = diverge();
        byte[] old = source.contents("V1");
        site.drive.setFreeBytes(BYTES * 3 / 8);
        site.execute("hub-return", "vm1", "force", true);
        source.link.heal();
        awaitStatus("error", "--discard-unreplicated");
        assertArrayEquals(old, source.contents("V1"));
        if (discards) {
            site.execute("hub-return", "vm1", "discard-unreplicated", true);
            assertFailedBack(recovered);
            assertEquals(List.of(), keptNames());
        } else {
            site.drive.setFreeBytes(100 * BYTES);
            assertFailedBack(recovered);
            assertKept(old);
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_failback_to_a_new_disk_needs_force_only_if_that_has_data(boolean hasData) throws IOException {
        byte[] recovered = diverge();
        source.kill();
        source = site.addSource("vm1", BYTES, "V1");
        if (hasData) {
            source.disks.get("V1").open().write(BYTES - 512, ByteBuffer.wrap(data(512)), WriteFlag.DURABLE);
        }
        site.execute("hub-return", "vm1");
        source.start();
        String id = waitingAgent();
        if (hasData) {
            String error = assertThrows(IOException.class, () -> site.execute("hub-accept", "vm1", "agent", id))
                    .getMessage();
            assertTrue(error.contains("lockstep hub accept vm1 %s --force".formatted(id)), error);
        }
        site.execute("hub-accept", "vm1", "agent", id, "force", hasData);
        assertFailedBack(recovered);
        assertEquals(List.of(), keptNames());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_failback_reads_all_of_a_new_disk_without_holes(boolean hasData) throws IOException {
        byte[] recovered = diverge();
        source.kill();
        source = site.addSource("vm1", BYTES, "V1");
        var disk = source.blankDisk("V1", 300L * BYTES).open();
        // A scan reads 1 MiB at each allocated block, so this disk takes as many reads as a device.
        for (long at = 0; at < disk.size(); at += BYTES) {
            disk.write(at, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
        }
        if (hasData) {
            disk.write(disk.size() - 512, ByteBuffer.wrap(data(512)), WriteFlag.DURABLE);
        }
        site.execute("hub-return", "vm1");
        source.start();
        String id = waitingAgent();
        try {
            site.execute("hub-accept", "vm1", "agent", id);
        } catch (IOException e) {
            assertTrue(hasData, e.getMessage());
        }
        if (hasData) {
            awaitStatus("advice", id + " --force");
        } else {
            site.awaitState("vm1", "protected");
        }
        assertArrayEquals(hasData ? new byte[BYTES] : recovered, disk.peek(0, BYTES));
    }

    @Test
    void a_removed_volume_outlasts_the_space_limit() throws IOException {
        site.stopHub();
        site.spaceBytes = BYTES;
        site.startHub();
        source.blankDisk("V2", BYTES);
        source.protect("V2");
        byte[] last = data(BYTES);
        source.write("V2", 0, last);
        site.await(() -> site.status("vm1").path("volumes").size() == 2);
        site.mark("vm1", "both");
        source.stop();
        source.remove("V2");
        source.start();
        site.await(() -> site.status("vm1").path("removedVolumes").size() == 1);
        for (int round = 0; round < 2; round++) {
            source.write("V1", 0, data(BYTES));
            site.mark("vm1", "round" + round);
            site.pass(Duration.ofSeconds(11));
            site.stopHub();
            site.startHub();
            site.awaitState("vm1", "protected");
        }
        assertArrayEquals(last, site.read("vm1/V2@both"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void consent_without_a_failover_keeps_the_last_point_unless_it_is_forced(boolean force) throws IOException {
        source.kill();
        source.blankDisk("V1", BYTES);
        source.start();
        site.execute("hub-accept", "vm1", "agent", waitingAgent(), "force", force);
        site.mark("vm1", "blank");
        assertEquals(force ? 0 : 1, site.status("vm1").path("keptPoints").asInt());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_removed_volume_is_forgotten_with_its_last_point(boolean addsOldDisk) throws IOException {
        var disk = source.blankDisk("V2", BYTES);
        source.protect("V2");
        source.write("V2", 0, data(BYTES));
        site.await(() -> site.status("vm1").path("volumes").size() == 2);
        site.mark("vm1", "both");
        source.remove("V2");
        site.await(() -> site.status("vm1").path("removedVolumes").size() == 1);
        site.pass(Duration.ofSeconds(20));
        assertEquals(BYTES, site.read("vm1/V2@both").length);
        site.skip(Duration.ofHours(2));
        site.mark("vm1", "later");
        site.await(() -> site.status("vm1").path("removedVolumes").isEmpty());
        site.stopHub();
        assertEquals(0, Files.size(site.directory().resolve("vm1/V2.raw")));
        site.startHub();
        if (addsOldDisk) {
            source.disks.put("V2", disk);
        } else {
            source.blankDisk("V2", BYTES / 2);
        }
        source.protect("V2");
        site.await(() -> site.status("vm1").path("volumes").size() == 2);
        assertArrayEquals(source.contents("V2"), site.read("vm1/V2"));
    }
}
