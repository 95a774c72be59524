package dev.lockstep.repagent.site;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.repagent.agent.AgentStatus.State;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.LocalDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Tests the volumes, times and ages of recovery points with a real agent and hub.
@Slow
class RecoveryPointsTest {
    /// Ends within a cluster of the protocol and of the journal.
    private static final int BYTES = (128 << 10) + 512;

    private HubSite site;
    private SourceHost source;
    private final List<String> times = new ArrayList<>();

    @BeforeEach
    void protect(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        site = new HubSite(directory);
        site.keep = Duration.ofMinutes(4);
        site.maxLag = Duration.ofSeconds(30);
        site.startHub();
        source = site.addSource("vm1", BYTES, "V1", "V2");
        source.start();
        source.write("V1", 0, filled(1));
        site.mark("vm1", "first");
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
    }

    private static byte[] filled(int value) {
        byte[] data = new byte[BYTES];
        Arrays.fill(data, (byte) value);
        return data;
    }

    private void restartHub() throws IOException {
        site.stopHub();
        site.startHub();
    }

    @Test
    void an_empty_name_selects_no_point() throws IOException {
        source.write("V1", 0, filled(2));
        site.await(() ->
                site.execute("hub-points", "vm1").size() > site.names("vm1").size());
        assertThrows(IOException.class, () -> site.read("vm1/V1@"));
        assertThrows(IOException.class, () -> site.execute("hub-test", "vm1", "at", ""));
        assertThrows(IOException.class, () -> site.execute("hub-recover", "vm1", "at", ""));
    }

    @Test
    void a_repeated_mark_is_not_answered_by_the_late_point_of_the_first() throws IOException {
        source.link.setRate(8 << 10);
        for (int i = 0; i < 5; i++) {
            source.write("V1", 0, filled(2));
        }
        assertThrows(IOException.class, () -> site.execute("hub-mark", "vm1", "name", "again"));
        source.write("V1", 0, filled(3));
        site.mark("vm1", "again");
        assertArrayEquals(filled(3), site.read("vm1/V1@again"));
    }

    private void failBack() throws IOException {
        site.execute("hub-return", "vm1");
        source.start();
        site.mark("vm1", "back");
    }

    private void write(String export) throws IOException {
        try (var disk = site.connect(export)) {
            disk.write(0, ByteBuffer.wrap(filled(9)), WriteFlag.DURABLE);
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_failback_leaves_alone_what_its_point_does_not_cover(boolean isSynchronised) throws IOException {
        source.stop();
        source.blankDisk("V3", BYTES).rot(0, ByteBuffer.wrap(filled(3)));
        var grown = source.disks.firstEntry().getValue().open();
        grown.resize(2 * BYTES);
        grown.write(BYTES, ByteBuffer.wrap(filled(4)), WriteFlag.DURABLE);
        source.link.setRate(isSynchronised ? SlowLink.UNLIMITED : 1024);
        source.start();
        site.awaitState("vm1", isSynchronised ? "protected" : "synchronising");
        source.kill();
        source.link.setRate(SlowLink.UNLIMITED);
        restartHub();

        assertArrayEquals(filled(1), site.read("vm1/V1@first"));
        assertThrows(IOException.class, () -> site.read("vm1/V3@first"));
        assertEquals(
                2,
                site.execute("hub-recover", "vm1", "at", "first").path("disks").size());
        assertEquals("[\"V3\"]", site.status("vm1").path("addedVolumes").toString());
        write("vm1/V1");
        restartHub();
        failBack();

        assertArrayEquals(
                ByteBuffer.allocate(2 * BYTES).put(filled(9)).put(filled(4)).array(), source.contents("V1"));
        assertArrayEquals(filled(3), source.contents("V3"));
        for (String volume : source.disks.keySet()) {
            assertArrayEquals(source.contents(volume), site.read("vm1/" + volume + "@back"));
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"first", "without"})
    void a_removed_volume_stays_in_old_points_and_can_return_after_a_failback(String point) throws IOException {
        site.keep = Duration.ofDays(1);
        var removed = source.disks.firstEntry().getValue();
        source.remove("V1");
        site.await(() -> !site.status("vm1").path("removedVolumes").isEmpty());
        site.mark("vm1", "without");
        source.stop();
        restartHub();

        assertEquals("[\"V1\"]", site.status("vm1").path("removedVolumes").toString());
        assertEquals(List.of("V2"), site.status("vm1").path("volumes").findValuesAsString("name"));
        assertThrows(IOException.class, () -> site.read("vm1/V1"));
        site.execute("hub-recover", "vm1", "at", point);
        write("vm1/V2");
        failBack();
        assertArrayEquals(filled(9), source.contents("V2"));

        removed.rot(0, ByteBuffer.wrap(filled(5)));
        source.disks.put("V1", removed);
        source.protect("V1");
        site.await(() -> site.status("vm1").path("volumes").size() == 2);
        assertArrayEquals(filled(5), site.read("vm1/V1"));
        assertArrayEquals(filled(1), site.read("vm1/V1@first"));
    }

    @ParameterizedTest
    @CsvSource({"0, 2, false", "0, -2, true", "2, 0, true", "-2, 0, false", "2, 2, true", "-2, -2, false"})
    void a_clock_jump_neither_deletes_points_nor_stops_their_expiry(int hubDays, int sourceDays, boolean restarts)
            throws IOException {
        addPoints();
        site.clock.setError(Duration.ofDays(hubDays));
        source.clock.setError(Duration.ofDays(sourceDays));
        if (restarts) {
            restartHub();
        }
        addPoints();
        assertTrue(site.status("vm1").path("lagSeconds").asLong() < 3600);
        site.clock.setError(Duration.ZERO);
        source.clock.setError(Duration.ZERO);
        addPoints();
        restartHub();

        for (int at = 0; at < times.size(); at++) {
            assertEquals(at, site.read("vm1/V1@" + times.get(at))[0], times.toString());
            Duration since =
                    Duration.between(LocalDateTime.parse(times.getFirst()), LocalDateTime.parse(times.get(at)));
            assertTrue(since.toDays() == 0 || (hubDays == sourceDays && at / 3 == 1), times.toString());
        }
        site.pass(site.keep);
        addPoints();
        site.await(() -> !site.names("vm1").contains("p6"));
    }

    @Test
    void a_reader_of_the_newest_point_does_not_continue_on_a_later_one() throws IOException {
        try (OpenImage newest = openToRead("vm1/V1");
                OpenImage named = openToRead("vm1/V1@first")) {
            Gate changed = newest.connect(true);
            Gate unchanged = named.connect(true);
            source.write("V1", BYTES - 1, new byte[] {2});
            site.mark("vm1", "second");
            restartHub();
            await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> {
                var error = assertThrows(IOException.class, () -> DiskModel.read(changed, BYTES - 1, 1));
                assertTrue(error.toString().contains("instead of 'vm1/V1 (recovery point"), error::toString);
            });
            await().atMost(Duration.ofMinutes(1))
                    .ignoreExceptions()
                    .untilAsserted(() -> assertArrayEquals(filled(1), DiskModel.read(unchanged, 0, BYTES)));
        }
    }

    private OpenImage openToRead(String export) throws IOException {
        String node = "driver=nbd,server.type=unix,server.path=%s,export=%s,reconnect-delay=0"
                .formatted(site.directory().resolveSibling("exports"), export);
        return OpenImage.open(new ImageSpec(node, null, true), Inherited.NOTHING.withReadOnly(true), Drivers.all());
    }

    @Test
    void a_hub_that_boots_in_the_past_still_finds_a_time_of_day() throws IOException {
        addPoints();
        source.kill();
        site.clock.setError(Duration.ofDays(-400));
        restartHub();
        String time = times.get(1).substring("2026-12-20T".length());
        assertTrue(site.execute("hub-recover", "vm1", "at", time)
                        .path("ageSeconds")
                        .asLong()
                >= 0);
        assertEquals(1, site.read("vm1/V1")[0]);
    }

    /// Adds three points in quick succession, and lets the retention policy run.
    private void addPoints() throws IOException {
        for (int count = 0; count < 3; count++) {
            String name = "p" + times.size();
            source.write("V1", 0, new byte[] {(byte) times.size()});
            site.mark("vm1", name);
            for (JsonNode point : site.execute("hub-points", "vm1")) {
                if (point.path("name").asString().equals(name)) {
                    times.add(point.path("exactTime").asString());
                }
            }
        }
        site.pass(Duration.ofSeconds(12));
    }

    @ParameterizedTest
    @ValueSource(ints = {1, -1})
    void both_ends_are_behind_beyond_the_lag_that_the_hub_allows(int skewHours) throws IOException {
        source.clock.setError(Duration.ofHours(skewHours));
        site.pass(Duration.ofSeconds(40));
        site.awaitState("vm1", "protected");
        source.link.setRate(4096);
        site.await(() -> {
            source.write("V1", 0, Arrays.copyOf(filled(2), 4096));
            JsonNode hub = site.status("vm1");
            var agent = source.status();
            boolean isBehind = hub.path("state").asString().equals("behind");
            assertTrue(!isBehind || hub.path("lagSeconds").asLong() >= 25, hub.toString());
            assertTrue(agent.state() != State.BEHIND || agent.behindMillis() >= 25_000, agent.toString());
            return isBehind && hub.path("connected").asBoolean() && agent.state() == State.BEHIND;
        });
        source.link.setRate(SlowLink.UNLIMITED);
        site.await(
                () -> site.state("vm1").equals("protected") && source.status().state() == State.PROTECTED);
    }

    @Test
    void a_blank_volume_that_is_added_to_an_idle_guest_gets_a_point() throws IOException {
        source.blankDisk("V3", BYTES);
        source.protect("V3");
        site.await(() -> site.status("vm1").path("volumes").size() == 3);
        assertArrayEquals(new byte[BYTES], site.read("vm1/V3"));
        assertEquals(
                2, site.execute("hub-test", "vm1", "at", "first").path("disks").size());
    }
}
