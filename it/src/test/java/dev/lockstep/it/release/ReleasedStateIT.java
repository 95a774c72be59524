package dev.lockstep.it.release;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Slow;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.it.pair.Pair;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.FieldSource;
import tools.jackson.databind.JsonNode;

/// Opens the state that releases have stored since 0.2.0-beta7, in situations that only this state decides.
/// `it/api/record-files` describes the scenarios.
@Slow
class ReleasedStateIT extends ReleasedServers {
    private static final String BETA7 = "03526086";
    private static final String BETA8 = "a8e9fea5";
    static final List<String> RELEASES = List.of(BETA7, BETA8);

    /// The recorded address of each release's exports and web server.
    private static final Map<String, String> HOSTS = Map.of(BETA7, "127.250.56.8", BETA8, "127.250.57.8");

    private static final int SIZE = 32 * MIB;
    private static final int PATTERN_BYTES = 64 << 10;

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_healthy_quorum_has_all_children_in_sync(String release) throws IOException {
        unpack(release, "quorum-healthy");
        Lockstep server = startQuorum("%1$s/a.raw");
        awaitChildrenInSync();
        assertEquals(
                List.of("0", "0", "0"), execute("qmp", "query-quorum", "{}").findValuesAsString("repaired-bytes"));
        // Reads come from this child.
        Rot.flip(directory.resolve("a.raw"), 0);
        assertArrayEquals(diskWith(0, 1), readAll(server.uri()));
        assertChildrenHave(diskWith(0, 1));
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_quorum_remembers_scattered_missed_writes(String release) throws IOException {
        unpack(release, "quorum-scattered");
        // A read-only quorum does not resynchronise.
        Lockstep server = startQuorum("%1$s/a.raw", "-r");
        JsonNode first = execute("qmp", "query-quorum", "{}").required(0);
        assertEquals("outdated", first.path("state").asString(), first::toString);
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())))) {
            ByteBuffer sector = ByteBuffer.allocate(512);
            for (long offset = 0; offset < 72L << 30; offset += 8 * MIB) {
                disk.read(offset, sector.clear());
                assertEquals(2, sector.get(0), "offset " + offset);
            }
            // The regions between the writes are current.
            assertTrue(first.required("outdated-bytes").asLong() <= disk.size() / 2, first::toString);
        }
        assertEquals(1, read(server.uri(), 4 * MIB));
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_quorum_remembers_the_write_that_its_export_has_missed(String release) throws IOException {
        unpack(release, "quorum-export");
        String host = HOSTS.get(release);
        byte[] expected = diskWith(0, 1);
        Arrays.fill(expected, MIB, 2 * MIB, (byte) 2);
        Lockstep _ = start("nbd -t -f raw -b " + host + " -p 10881 %1$s/a.raw");
        Lockstep server = startQuorum("nbd://" + host + ":10881");
        assertServesAndResyncs(server, expected);
    }

    @ParameterizedTest
    @CsvSource({
        BETA7 + ", snapshot, false",
        BETA7 + ", moved, false",
        BETA7 + ", moved, true",
        BETA8 + ", snapshot, false",
        BETA8 + ", moved, true"
    })
    void the_start_command_of_a_switched_disk_serves_its_current_data(
            String release, String scenario, boolean isOldImageDeleted) throws IOException {
        unpack(release, scenario);
        RecordedSwitches.adopt(directory);
        if (isOldImageDeleted) {
            Files.delete(directory.resolve("disk.raw"));
            Files.delete(directory.resolve("disk.raw.switched"));
        }
        Lockstep server = start("nbd -t -f raw -k %1$s/disk.sock --monitor unix:%1$s/disk.mon %1$s/disk.raw");
        assertArrayEquals(diskWith(0, 1, MIB, 2), readAll(server.uri()));
    }

    /// Only the state beside the exported images records the write that the local child has missed.
    @Test
    void the_exports_of_a_quorum_carry_its_state() throws IOException {
        unpack(BETA8, "quorum-carried");
        String host = HOSTS.get(BETA8);
        Lockstep _ = start("nbd -t -e 0 -f raw -b " + host + " -p 10882 %1$s/b.raw");
        Lockstep _ = start("nbd -t -e 0 -f raw -b " + host + " -p 10883 %1$s/c.raw");
        Lockstep server = start("nbd -t -e 0 -f raw -k %1$s/nbd --monitor unix:%1$s/qmp"
                + " quorum:2/3,read-pattern=fifo:%1$s/a.raw:nbd://HOST:10882:nbd://HOST:10883".replace("HOST", host));
        assertServesAndResyncs(server, diskWith(0, 1, MIB, 2));
    }

    /// The children have other paths now, so only the marks beside them show that they lack later writes.
    @Test
    void a_quorum_that_its_disk_has_left_is_not_served() throws IOException {
        unpack(BETA8, "quorum-left");
        Peer.Result refusal = run(
                "nbd -f raw --run true --monitor unix:%1$s/disk.mon" + " quorum:2/3:%1$s/a.raw:%1$s/b.raw:%1$s/c.raw");
        assertEquals(1, refusal.exit(), refusal::toString);
        assertTrue(refusal.toString().contains("top.qcow2"), refusal::toString);
    }

    @Test
    void a_secondary_with_a_larger_image_serves_the_stored_size() throws IOException {
        unpack(BETA8, "larger");
        Lockstep secondary = startSecondary();
        JsonNode _ = execute("s.mon", "colo-failover", "{\"force\": true}");
        assertArrayEquals(diskWith(0, 0x11), readAll(secondary.uri()));
    }

    /// Each image has the mode 0600 and a directory of its own. The start command names the first or the last.
    @ParameterizedTest
    @CsvSource({"raw, first/disk.raw", "qcow2, third/top.qcow2"})
    void a_private_chain_across_directories_opens_without_an_option(String format, String image) throws IOException {
        unpack(BETA8, "elsewhere");
        RecordedSwitches.adopt(directory);
        byte[] expected = diskWith(0, 1, MIB, 2, 2 * MIB, 3);
        run("img convert %1$s/third/top.qcow2 %1$s/copy.raw").expectSuccess();
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("copy.raw")));

        // A server that is started with the current image retires the records, so the second start has none.
        for (int start = 0; start < 2; start++) {
            Lockstep server =
                    start("nbd -t -k %1$s/disk.sock --monitor unix:%1$s/disk.mon -f " + format + " %1$s/" + image);
            assertArrayEquals(expected, readAll(server.uri()));
            assertEquals(0, server.terminate(), server::toString);
        }
    }

    /// The template has another path than the overlay's header names, so only the recorded checksum identifies it.
    @Test
    void a_kept_overlay_opens_only_above_its_recorded_template() throws IOException {
        unpack(BETA8, "kept");
        Path template = directory.resolve("template.raw");
        String command = "nbd -f raw -b 127.0.0.1 -p " + Ports.free()
                + " --identify-by-address --keep-overlays %1$s/clients %1$s/template.raw";
        Files.write(template, diskWith(0, 9));
        try (Lockstep server = start(command)) {
            assertThrows(IOException.class, () -> readAll(server.uri()));
        }
        Files.write(template, diskWith(0, 1));
        assertArrayEquals(diskWith(0, 1, MIB, 2), readAll(start(command).uri()));
    }

    /// The other template is older than the overlay, so only the record shows the change.
    @ParameterizedTest
    @CsvSource({BETA7 + ", unused.qcow2", BETA7 + ", written.qcow2", BETA8 + ", unused.qcow2", BETA8 + ", written.qcow2"
    })
    @NeedsPeers
    void an_overlay_opens_only_above_its_recorded_template(String release, String overlay) throws IOException {
        unpack(release, "origins");
        String host = HOSTS.get(release);
        startWebServer(host);
        Path template = directory.resolve("www/template.raw");
        Path original = Files.move(template, directory.resolve("original.raw"));
        Files.setLastModifiedTime(Files.write(template, diskWith(0, 9)), FileTime.fromMillis(1_000_000_000_000L));
        String[] copy = words("img convert -f qcow2 -O raw %1$s/" + overlay + " %1$s/copy.raw");
        Map<String, String> environment = Map.of("LOCKSTEP_ALLOW_URL", "http://" + host + ":10880/", "no_proxy", host);

        Peer.Result refusal = Lockstep.run(environment, copy);
        assertEquals(1, refusal.exit(), refusal::toString);
        assertTrue(refusal.toString().contains("img rebase"), refusal::toString);

        Files.move(original, template, StandardCopyOption.REPLACE_EXISTING);
        Lockstep.run(environment, copy).expectSuccess();
        assertArrayEquals(
                diskWith(0, 1, MIB, overlay.equals("written.qcow2") ? 2 : 0),
                Files.readAllBytes(directory.resolve("copy.raw")));
    }

    /// The older bitmap makes the resync read the block. Without a seal, the outdated secondary could not confirm it.
    @ParameterizedTest
    @FieldSource("RELEASES")
    void a_seal_shows_that_a_checksum_is_damaged_and_not_its_block(String release) throws IOException {
        unpack(release, "labels");
        replace("P.raw.lockstep.regions", "older.regions");
        // The checksum of the first block.
        Rot.flip(directory.resolve("P.raw.lockstep.crc"), 2 * MIB);
        Lockstep _ = startSecondary();
        Lockstep primary = startPrimary("--auto-resync");
        Pair.awaitState(socket("p.mon"), "running");
        assertArrayEquals(diskWith(0, 0x11, 16 * MIB, 0x44), readAll(primary.uri()));
    }

    @ParameterizedTest
    @CsvSource({BETA7 + ", false", BETA7 + ", true", BETA8 + ", false", BETA8 + ", true"})
    void a_pair_trusts_its_bitmap_unless_its_label_is_older(String release, boolean isOlder) throws IOException {
        unpack(release, "labels");
        changeUnnoticed("S.raw", 10 * MIB);
        if (isOlder) {
            replace("P.raw.lockstep.regions", "older.regions");
        }
        Lockstep _ = startSecondary("--mode=colo");
        Lockstep _ = startPrimary("--auto-resync");
        Pair.awaitState(socket("p.mon"), "running");
        JsonNode _ = execute("p.mon", "colo-checkpoint-now", "{}");
        assertEquals(0x44, readFile("S.raw", 16 * MIB));
        assertEquals(isOlder ? 0 : 1, readFile("S.raw", 10 * MIB));
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void an_agent_sends_the_writes_that_its_bitmap_has_marked(String release) throws IOException {
        unpack(release, "hub");
        startHub();
        Lockstep _ = startAgent("V1.raw");
        await().atMost(LIMIT).untilAsserted(() -> assertArrayEquals(diskWith(0, 2, 16 * MIB, 3), readAll(point(""))));
    }

    @ParameterizedTest
    @FieldSource("RELEASES")
    void the_hub_tells_an_older_copy_of_a_disk_from_the_disk_by_its_token(String release) throws IOException {
        unpack(release, "hub-tokens");
        startHub();
        try (Lockstep _ = startAgent("older/V1.raw")) {
            await().atMost(LIMIT).untilAsserted(() -> assertTrue(advice().contains("hub accept"), this::advice));
            assertFalse(machine().path("connected").asBoolean());
        }
        Lockstep _ = startAgent("V1.raw");
        await().atMost(LIMIT)
                .untilAsserted(() -> assertEquals(
                        "protected",
                        execute("agent.mon", "query-agent", "{}").path("state").asString()));
        assertArrayEquals(diskWith(0, 1), readAll(point("")));
    }

    @Test
    void the_hub_keeps_its_hold_and_its_checksums() throws IOException {
        unpack(BETA7, "hub-hold");
        startHub();
        assertEquals(0, machine().required("uncheckedBytes").asLong());
        Tool.succeed("hub", "verify", "--monitor", socket("hub.mon"));
        assertArrayEquals(diskWith(0, 1), readAll(point("@point1")));
        assertArrayEquals(diskWith(0, 2, MIB, 4), readAll(point("@point2")));

        assertTrue(advice().contains("hub accept"), this::advice);
        String id = advice().replaceFirst(".*hub accept vm1 (\\w+).*", "$1");
        Tool.succeed("hub", "accept", "vm1", id, "--monitor", socket("hub.mon"));
        assertFalse(advice().contains("hub accept"), this::advice);
    }

    @Test
    void the_hub_keeps_the_point_before_a_comparison() throws IOException {
        unpack(BETA8, "hub-kept");
        startHub();
        assertEquals(1, machine().required("keptPoints").asInt());
        assertArrayEquals(diskWith(0, 1), readAll(point("@point1")));
        assertArrayEquals(diskWith(0, 2, MIB, 4), readAll(point("@point2")));
    }

    private Peer.Result run(String command) {
        return Lockstep.run(
                Map.of("LOCKSTEP_STATE_DIR", directory.resolve("state").toString()), words(command));
    }

    /// Reads come from the first child without a vote, unless the state shows that it is outdated.
    private Lockstep startQuorum(String first, String... options) {
        return start(
                "nbd -t -e 0 -f raw -k %1$s/nbd --monitor unix:%1$s/qmp quorum:2/3,read-pattern=fifo:" + first
                        + ":%1$s/b.raw:%1$s/c.raw",
                options);
    }

    private void assertServesAndResyncs(Lockstep quorum, byte[] expected) throws IOException {
        assertArrayEquals(expected, readAll(quorum.uri()));
        awaitResyncOfFirstChild();
        assertChildrenHave(expected);
    }

    private void assertChildrenHave(byte[] expected) throws IOException {
        for (String child : List.of("a.raw", "b.raw", "c.raw")) {
            assertArrayEquals(expected, Files.readAllBytes(directory.resolve(child)), child);
        }
    }

    private void startWebServer(String host) throws IOException {
        Files.deleteIfExists(directory.resolve("nginx.pid"));
        daemons.push(Peer.start(
                directory.resolve("nginx.log"),
                Debian13.RIGS.resolve("nginx").toString(),
                directory.toString(),
                Integer.toString(Ports.free()),
                Integer.toString(Ports.free()),
                "listen " + host + ":10880;"));
        await().atMost(LIMIT).until(() -> Files.exists(directory.resolve("nginx.pid")));
    }

    private Lockstep startAgent(String disk) {
        return start("agent --name=vm1 --hub=unix:%1$s/hub --export=unix:%1$s/guest --monitor=unix:%1$s/agent.mon"
                + " --disk=V1:raw=%1$s/" + disk);
    }

    private JsonNode machine() {
        return execute("hub.mon", "hub-status", "{}").findParent("advice");
    }

    private String advice() {
        return machine().path("advice").asString();
    }

    private String point(String selector) {
        return "nbd+unix:///vm1/V1%s?socket=%s".formatted(selector, directory.resolve("past"));
    }

    private void replace(String file, String copy) throws IOException {
        Files.write(directory.resolve(file), Files.readAllBytes(directory.resolve(copy)));
    }

    /// Returns a disk of zeroes with 64 KiB of a value at some offsets. The arguments are pairs of offset and value.
    private static byte[] diskWith(int... patterns) {
        byte[] disk = new byte[SIZE];
        for (int index = 0; index < patterns.length; index += 2) {
            Arrays.fill(disk, patterns[index], patterns[index] + PATTERN_BYTES, (byte) patterns[index + 1]);
        }
        return disk;
    }

    private static byte[] readAll(String uri) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(NbdUri.parse(uri)))) {
            ByteBuffer content = ByteBuffer.allocate(Math.toIntExact(disk.size()));
            disk.read(0, content);
            return content.array();
        }
    }
}
