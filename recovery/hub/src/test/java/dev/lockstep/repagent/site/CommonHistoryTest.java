package dev.lockstep.repagent.site;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.repagent.agent.AgentStatus.State;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Replaced drives, restored directories and copied hosts, with a real hub and real agents.
@Slow
@SuppressWarnings("NullAway.Init")
class CommonHistoryTest {
    private static final int BYTES = 2 << 20;
    private static final Duration MARKS_CLEARED = Duration.ofSeconds(25);

    /// A point that has been read is pinned until then.
    private static final Duration VIEWS_CLOSED = Duration.ofSeconds(60);

    private final Random random = Seeds.scrambled(Seeds.get());
    private HubSite site;
    private SourceHost source;
    private int marks;

    @BeforeEach
    void protect(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        site = new HubSite(directory);
        site.startHub();
        source = site.addSource("vm1", BYTES, "V1", "V2");
        writeOutside(source, "V1", data(BYTES));
        writeOutside(source, "V2", data(BYTES));
        source.start();
        assertReplicates(source);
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

    private static void writeOutside(SourceHost host, String volume, byte[] data) throws IOException {
        host.disks.get(volume).open().write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
    }

    private SourceHost copyOfSource() throws IOException {
        SourceHost copy = site.addSource("vm1", BYTES, "V1", "V2");
        DirectoryCopy.of(source.stateDirectory()).restoreTo(copy.stateDirectory());
        writeOutside(copy, "V1", source.contents("V1"));
        writeOutside(copy, "V2", source.contents("V2"));
        return copy;
    }

    private void assertReplicates(SourceHost host) throws IOException {
        site.mark("vm1", "m" + ++marks);
        for (String volume : host.disks.keySet()) {
            assertArrayEquals(host.contents(volume), site.read("vm1/%s@m%d".formatted(volume, marks)));
        }
    }

    /// Waits until an agent is rejected for a reason, and returns the ID that both sides show.
    private String awaitRejection(SourceHost host, String reason) throws IOException {
        boolean _ =
                site.within(Duration.ofMinutes(5), () -> host.status().problem().contains(reason));
        String problem = host.status().problem();
        Matcher command = Pattern.compile("lockstep hub accept vm1 (\\w+)").matcher(problem);
        assertTrue(problem.contains(reason) && command.find(), problem);
        site.await(() -> site.status("vm1").path("advice").asString().contains(command.group()));
        return command.group(1);
    }

    private void accept(String id) throws IOException {
        site.execute("hub-accept", "vm1", "agent", id);
    }

    /// Fails over, writes on the hub, and requests the failback. Returns the data of V1.
    private byte[] runOnHub() throws IOException {
        site.await(() -> !site.status("vm1").path("connected").asBoolean());
        site.execute("hub-recover", "vm1");
        byte[] data = data(BYTES);
        try (var disk = site.connect("vm1/V1")) {
            disk.write(0, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        }
        site.execute("hub-return", "vm1");
        return data;
    }

    private void restoreHub(DirectoryCopy copy) throws IOException {
        site.stopHub();
        copy.restoreTo(site.directory());
        site.startHub();
    }

    @Test
    void a_blank_disk_overwrites_the_replica_only_with_consent() throws IOException {
        source.kill();
        byte[] lost = source.contents("V2");
        source.blankDisk("V2", BYTES);
        source.start();
        String id = awaitRejection(source, "V2 has no token");
        assertEquals(1, site.status("vm1").path("agentsAwaitingConsent").asInt());
        assertTrue(site.status("vm1").path("sentence").asString().contains("consent"));
        assertArrayEquals(lost, site.read("vm1/V2"));
        assertThrows(IOException.class, () -> accept("typo"));
        accept(id);
        assertReplicates(source);
        assertFalse(site.status("vm1").path("advice").asString().contains(id));
        assertEquals(0, site.status("vm1").path("agentsAwaitingConsent").asInt());
    }

    @Test
    void a_guest_that_zeroes_its_disk_before_the_restarted_agent_connects_needs_no_consent() throws IOException {
        source.stop();
        site.stopHub();
        source.start();
        source.write("V2", 0, new byte[BYTES]);
        site.startHub();
        assertReplicates(source);
    }

    @Test
    void no_point_is_deleted_while_an_agent_waits() throws IOException {
        source.write("V1", 0, data(BYTES));
        assertReplicates(source);
        source.kill();
        source.blankDisk("V2", BYTES);
        source.start();
        site.setSpeed(10);
        restartHubWithSpace(BYTES / 8);
        String _ = awaitRejection(source, "no token");
        site.setSpeed(50);
        site.pass(MARKS_CLEARED);
        assertEquals(List.of("m1", "m2"), site.names("vm1"));
    }

    @Test
    void a_power_cut_in_the_first_sync_of_an_added_disk_needs_no_consent() throws IOException {
        source.blankDisk("V3", BYTES);
        // While V2 is missing, the hub stores no point.
        source.stop();
        var absent = source.disks.remove("V2");
        source.start();
        source.write("V3", 0, data(4096));
        site.setSpeed(5);
        Path replica = site.directory().resolve("vm1/V3.raw");
        site.await(() -> Files.exists(replica) && Arrays.equals(source.contents("V3"), Files.readAllBytes(replica)));
        source.kill();
        site.setSpeed(50);
        source.disks.get("V3").erase();
        source.disks.put("V2", absent);

        source.start();

        assertReplicates(source);
    }

    @Test
    void a_deleted_bitmap_needs_consent_once() throws IOException {
        source.stop();
        writeOutside(source, "V1", data(100_000));
        Files.delete(source.stateDirectory().resolve("V1.repagent"));
        source.start();
        accept(awaitRejection(source, "V1 has no token"));
        assertReplicates(source);
        source.stop();
        source.start();
        assertReplicates(source);
    }

    private void restartHubWithSpace(long bytes) throws IOException {
        site.stopHub();
        site.spaceBytes = bytes;
        site.startHub();
    }

    private String advice() throws IOException {
        return site.status("vm1").path("advice").asString();
    }

    private boolean hasKeptPoint() throws IOException {
        return site.execute("hub-points", "vm1").findValuesAsString("kept").contains("true");
    }

    /// A block device has no times, so only the fingerprint shows its change.
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_point_before_a_replaced_disk_outlasts_a_lack_of_space_until_it_expires(boolean hasTimes)
            throws IOException {
        site.pass(MARKS_CLEARED);
        source.stop();
        byte[] good = source.contents("V1");
        writeOutside(source, "V1", new byte[BYTES]);
        site.keep = Duration.ofMinutes(5);
        restartHubWithSpace(BYTES / 8);
        if (hasTimes) {
            source.startWithChangedFiles();
        } else {
            source.start();
        }
        assertReplicates(source);
        restartHubWithSpace(BYTES / 8);
        for (int round = 0; round < 16; round++) {
            source.write("V2", 0, data(BYTES / 8));
            assertReplicates(source);
        }
        site.await(() -> site.status("vm1").path("journalBytes").asLong() < BYTES * 3 / 2);
        assertArrayEquals(good, site.read("vm1/V1@m1"));
        assertFalse(advice().contains("hub accept"));
        assertTrue(advice().contains("--at "), advice());
        assertArrayEquals(good, site.read("vm1/V1@" + advice().replaceAll(".*--at ", "")));

        site.pass(site.keep.plusSeconds(5));
        assertReplicates(source);
        site.await(() -> !hasKeptPoint());
        assertFalse(advice().contains("--at "), advice());
    }

    private int keptPoints() throws IOException {
        return site.status("vm1").path("keptPoints").asInt();
    }

    @Test
    void the_status_counts_a_kept_point_before_the_comparison_ends() throws IOException {
        assertEquals(0, keptPoints());
        source.stop();
        writeOutside(source, "V1", data(BYTES));
        source.link.setRate(16 << 10);
        source.startWithChangedFiles();
        site.await(() -> keptPoints() == 1);
        assertEquals("synchronising", site.state("vm1"));
    }

    @Test
    void the_points_after_a_kept_one_stay_while_an_older_one_can_be_deleted() throws IOException {
        restartHubWithSpace(BYTES * 9 / 16);
        source.write("V2", 0, data(BYTES / 4));
        assertReplicates(source);
        site.pass(MARKS_CLEARED);
        source.stop();
        writeOutside(source, "V1", new byte[BYTES]);
        source.startWithChangedFiles();
        assertReplicates(source);
        site.pass(VIEWS_CLOSED);
        try (var _ = site.connect("vm1/V1@m1")) {
            for (int round = 0; round < 4; round++) {
                source.write("V2", 0, data(BYTES / 8));
                assertReplicates(source);
            }
            site.pass(VIEWS_CLOSED);
        }
        site.pass(VIEWS_CLOSED);
        assertEquals(List.of("m2", "m3", "m4", "m5", "m6", "m7"), site.names("vm1"));
    }

    /// The hub cannot distinguish the guest's writes during a comparison from a change of the disk.
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_point_that_a_harmless_event_has_kept_does_not_pause_a_full_hub(boolean restoresHub) throws IOException {
        if (restoresHub) {
            DirectoryCopy copy = DirectoryCopy.of(site.directory());
            source.write("V2", 0, data(4096));
            assertReplicates(source);
            restoreHub(copy);
        } else {
            source.stop();
            site.stopHub();
            source.startWithChangedFiles();
            source.write("V2", 0, data(4096));
            site.startHub();
        }
        assertReplicates(source);
        site.pass(VIEWS_CLOSED);
        assertEquals(1, keptPoints());

        site.drive.setFreeBytes(BYTES);
        for (int round = 0; round < 12; round++) {
            source.write("V2", 0, data(BYTES / 8));
            site.mark("vm1", "round" + round);
        }
        assertEquals(0, keptPoints());
        assertReplicates(source);
    }

    @Test
    void touched_files_keep_no_point() throws IOException {
        source.stop();
        source.startWithChangedFiles();
        assertReplicates(source);
        assertFalse(hasKeptPoint());
    }

    /// Stops the hub, and stores a hold of its newest point as 0.2.0-beta7 does.
    private void storeHold() throws IOException {
        site.stopHub();
        Path directory = site.directory().resolve("vm1");
        long newest = Stream.of(directory.toFile().list())
                .map(Segment.Span::parse)
                .filter(Objects::nonNull)
                .mapToLong(Segment.Span::first)
                .max()
                .orElseThrow();
        Files.writeString(directory.resolve("hold.json"), "[" + newest + "]\n");
    }

    @Test
    void a_stored_hold_outlasts_a_full_drive_until_it_is_released() throws IOException {
        storeHold();
        site.startHub();
        source.write("V1", 0, data(BYTES));
        assertReplicates(source);
        site.drive.setFreeBytes(0);
        source.write("V2", 0, data(BYTES / 8));
        site.await(
                () -> site.state("vm1").equals("paused") || !site.names("vm1").contains("m1"));
        site.pass(MARKS_CLEARED);
        assertEquals(List.of("m1", "m2"), site.names("vm1"));

        accept(advice().replaceAll(".*hub accept vm1 (\\w+).*", "$1"));
        site.awaitState("vm1", "protected");
        assertReplicates(source);
    }

    @Test
    void a_stored_hold_keeps_its_point_and_guards_the_failback() throws IOException {
        byte[] good = source.contents("V1");
        storeHold();
        site.spaceBytes = BYTES / 8;
        site.startHub();
        source.write("V1", 0, data(BYTES));
        assertReplicates(source);
        site.pass(MARKS_CLEARED);
        assertTrue(advice().contains("hub accept"));

        site.execute("hub-recover", "vm1", "at", "m1");
        site.execute("hub-return", "vm1");
        accept(awaitRejection(source, "without proof"));
        assertReplicates(source);
        assertArrayEquals(good, source.contents("V1"));
        assertFalse(advice().contains("hub accept"));
    }

    @Test
    void a_clone_does_not_displace_a_source_on_a_slow_link() throws IOException {
        site.pass(MARKS_CLEARED);
        site.setSpeed(5);
        SourceHost clone = copyOfSource();
        source.link.setRate(16 << 10);
        source.write("V1", 0, data(BYTES));
        site.pass(Duration.ofSeconds(5));
        clone.start();
        site.await(() -> !clone.status().problem().equals("not connected yet"));
        assertTrue(
                clone.status().problem().contains("another agent"),
                clone.status().toString());
        source.link.setRate(SlowLink.UNLIMITED);
        assertReplicates(source);
    }

    @Test
    void a_copy_from_just_before_a_named_point_is_superseded() throws IOException {
        site.setSpeed(1);
        SourceHost snapshot = copyOfSource();
        source.write("V1", 0, data(512));
        assertReplicates(source);
        // Only now is the write certain to be acknowledged.
        assertReplicates(source);
        source.kill();
        snapshot.start();
        site.setSpeed(50);
        awaitRejection(snapshot, "older copy");
    }

    @Test
    void a_moved_machine_supersedes_its_original() throws IOException {
        source.stop();
        SourceHost moved = copyOfSource();
        moved.start();
        moved.write("V1", 0, data(512));
        assertReplicates(moved);
        moved.kill();
        site.killHub(true);
        site.startHub();
        source.start();
        awaitRejection(source, "older copy");
        moved.start();
        assertReplicates(moved);
    }

    @Test
    void a_snapshot_of_the_running_source_is_superseded() throws IOException {
        SourceHost snapshot = copyOfSource();
        source.write("V1", 0, data(512));
        assertReplicates(source);
        site.pass(MARKS_CLEARED);
        source.stop();
        snapshot.start();
        accept(awaitRejection(snapshot, "older copy"));
        assertReplicates(snapshot);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_hub_that_is_restored_within_a_connection_compares_everything(boolean restarts) throws IOException {
        DirectoryCopy copy = DirectoryCopy.of(site.directory());
        source.write("V2", 70_000, data(512));
        assertReplicates(source);
        if (restarts) {
            source.stop();
        }
        restoreHub(copy);
        if (restarts) {
            source.start();
        }
        assertReplicates(source);
    }

    @Test
    void a_hub_that_is_restored_from_before_a_failback_never_overwrites_the_source() throws IOException {
        source.stop();
        DirectoryCopy beforeFailover = DirectoryCopy.of(site.directory());
        runOnHub();
        DirectoryCopy beforeFailback = DirectoryCopy.of(site.directory());
        source.start();
        assertReplicates(source);

        restoreHub(beforeFailback);
        awaitRejection(source, "since the failover");
        byte[] newest = data(BYTES);
        source.write("V1", 0, newest);
        source.stop();

        restoreHub(beforeFailover);
        source.start();
        assertReplicates(source);
        assertArrayEquals(newest, source.contents("V1"));
    }

    @Test
    void a_failback_to_a_new_host_supersedes_the_old_one() throws IOException {
        source.kill();
        SourceHost fresh = site.addSource("vm1", BYTES, "V1", "V2");
        fresh.start();
        String otherDirection = awaitRejection(fresh, "no token");
        byte[] expected = runOnHub();
        assertThrows(IOException.class, () -> accept(otherDirection));
        fresh.link.setRate(256 << 10);
        accept(awaitRejection(fresh, "with the hub's data"));

        // The consent outlasts a crash of both sides during the copy.
        site.await(() -> fresh.disks.get("V1").allocatedBytes() > 0);
        fresh.kill();
        site.killHub(true);
        site.startHub();
        source.start();
        awaitRejection(source, "older copy");
        fresh.link.setRate(SlowLink.UNLIMITED);
        fresh.start();
        assertReplicates(fresh);
        assertArrayEquals(expected, fresh.contents("V1"));
        assertArrayEquals(source.contents("V2"), fresh.contents("V2"));

        fresh.stop();
        awaitRejection(source, "To overwrite the replica");
        assertArrayEquals(expected, site.read("vm1/V1"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_failback_leaves_a_foreign_disk_alone(boolean keepsBitmap) throws IOException {
        site.pass(MARKS_CLEARED);
        source.stop();
        runOnHub();
        if (!keepsBitmap) {
            source.blankDisk("V2", BYTES);
        }
        byte[] foreign = data(BYTES);
        writeOutside(source, "V2", foreign);
        source.start();
        awaitRejection(source, "its disk V2");
        assertArrayEquals(foreign, source.contents("V2"));
    }

    @Test
    void crashes_during_a_failback_and_the_next_handshake_need_no_consent() throws IOException {
        source.kill();
        byte[] expected = runOnHub();
        boolean isBack = false;
        for (int changes = 0; !isBack; changes += 1 + changes / 4) {
            assertTrue(changes < 10_000, "the failback does not complete");
            site.drive.stopAfter(changes);
            source.start();
            // The failback first gives guests 20 seconds to reconnect.
            isBack = site.within(Duration.ofSeconds(30), () -> site.state("vm1").equals("protected"));
            assertFalse(
                    source.status().problem().contains("hub accept"),
                    source.status().problem());
            source.kill();
            site.killHub(true);
            site.startHub();
        }
        source.start();
        assertReplicates(source);
        assertArrayEquals(expected, source.contents("V1"));
    }

    @Test
    void a_token_that_the_hub_could_not_store_needs_no_consent() throws IOException {
        source.kill();
        site.drive.set(Fault.FULL);
        source.start();
        site.await(() -> source.status().state() != State.AWAY);
        source.kill();
        site.killHub(true);
        site.drive.set(Fault.NONE);
        site.startHub();
        source.start();
        assertReplicates(source);
    }
}
