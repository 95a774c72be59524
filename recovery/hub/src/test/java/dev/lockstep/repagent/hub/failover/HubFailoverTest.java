package dev.lockstep.repagent.hub.failover;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Event;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.repagent.site.DirectoryCopy;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Failovers and failbacks between a real agent and a real hub.
@Slow
class HubFailoverTest {
    private static final int BYTES = 1 << 20;
    private static final int CLUSTER = 64 << 10;
    private static final Duration MINUTE = Duration.ofMinutes(1);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Random random = new Random(Seeds.get());
    private final ExecutorService operator = Executors.newSingleThreadExecutor();
    private final AtomicLong reportedBytes = new AtomicLong();
    private HubSite site;
    private SourceHost source;

    @BeforeEach
    void protect() throws IOException {
        site = new HubSite(directory);
        site.setSpeed(20);
        site.startHub();
        source = site.addSource("vm1", BYTES, "V1");
        source.start();
        site.mark("vm1", "blank");
    }

    @AfterEach
    void stop() throws IOException {
        site.close();
        operator.close();
    }

    private byte[] data(int length) {
        byte[] data = new byte[length];
        random.nextBytes(data);
        return data;
    }

    private void writeOverSlowLink() throws IOException {
        source.link.setRate(32 << 10);
        for (int at = 0; at < BYTES; at += CLUSTER) {
            source.write("V1", at, data(CLUSTER));
        }
    }

    private boolean sourceAcceptsWrite() {
        try {
            source.write("V1", 512L * random.nextInt(BYTES / 512), data(512));
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    private JsonNode recover(Object... arguments) throws IOException {
        return site.execute("hub-recover", "vm1", arguments);
    }

    private byte[] writeOnHub() throws IOException {
        try (RemoteDevice guest = site.connect("vm1/V1")) {
            guest.write(CLUSTER, ByteBuffer.wrap(data(BYTES / 2)), WriteFlag.DURABLE);
        }
        return site.read("vm1/V1");
    }

    private QmpClient monitor() throws Exception {
        return QmpClient.connect(new Address.Unix(directory.resolve("monitor")), MINUTE, new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                reportedBytes.addAndGet(event.data().path("receivedBytes").asLong());
            }
        });
    }

    private Future<JsonNode> startFailover(QmpClient client) throws IOException {
        Future<JsonNode> reply = operator.submit(
                () -> client.execute("hub-recover", Json.object().put("machine", "vm1"), MINUTE));
        site.await(() -> reportedBytes.get() > 2 * CLUSTER);
        return reply;
    }

    private void acceptAgent() throws IOException {
        site.await(() -> site.status("vm1").path("advice").asString().contains("hub accept"));
        String id = site.status("vm1").path("advice").asString().replaceAll(".*hub accept vm1 (\\w+).*", "$1");
        site.execute("hub-accept", "vm1", "agent", id);
    }

    private static void assertFails(String fragment, Executable command) {
        String error = assertThrows(Exception.class, command).toString();
        assertTrue(error.contains(fragment), error);
    }

    private void assertFailedBack(byte[] expected) throws IOException {
        site.awaitState("vm1", "protected");
        assertArrayEquals(expected, source.contents("V1"));
        assertArrayEquals(expected, site.read("vm1/V1"));
        assertTrue(sourceAcceptsWrite());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_planned_failover_has_every_acknowledged_write(boolean isResyncing) throws Exception {
        if (isResyncing) {
            source.link.cut();
            site.awaitState("vm1", "behind");
            source.write("V1", 0, data(BYTES / 2));
            source.link.heal();
            source.link.setRate(32 << 10);
            site.await(() -> site.status("vm1").path("connected").asBoolean());
        }
        writeOverSlowLink();
        Future<JsonNode> reply = operator.submit(() -> recover());
        site.await(() -> !sourceAcceptsWrite() && reply.isDone());
        assertTrue(reply.get().path("complete").asBoolean());
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1"));
    }

    @Test
    void an_interrupt_cancels_the_failover_and_lets_the_guest_write() throws Exception {
        writeOverSlowLink();
        try (QmpClient client = monitor()) {
            Future<JsonNode> _ = startFailover(client);
            assertFalse(sourceAcceptsWrite());
        }
        site.await(this::sourceAcceptsWrite);
        site.mark("vm1", "after");
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1@after"));
    }

    @Test
    void a_lost_link_ends_the_wait_and_the_next_failover_reports_the_age() throws Exception {
        writeOverSlowLink();
        try (QmpClient client = monitor()) {
            Future<JsonNode> reply = startFailover(client);
            source.link.cut();
            assertFails("with all its writes", reply::get);
        }
        site.pass(Duration.ofSeconds(20));
        assertEquals("behind", site.state("vm1"));
        JsonNode reply = recover();
        assertFalse(reply.path("complete").asBoolean());
        assertTrue(reply.path("ageSeconds").asLong() >= 20, reply::toString);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_planned_failover_waits_for_an_agent_that_is_about_to_reconnect(boolean restartsHub) throws Exception {
        source.link.cut();
        source.write("V1", 0, data(BYTES));
        site.pass(Duration.ofSeconds(18));
        if (restartsHub) {
            site.stopHub();
            site.startHub();
        }
        site.setSpeed(4);
        source.link.heal();
        assertTrue(recover().path("complete").asBoolean());
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1"));
    }

    @Test
    void a_planned_failover_continues_on_a_new_connection() throws Exception {
        writeOverSlowLink();
        try (QmpClient client = monitor()) {
            Future<JsonNode> reply = startFailover(client);
            site.setSpeed(2);
            source.link.cut();
            source.link.heal();
            assertTrue(reply.get().path("complete").asBoolean());
        }
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1"));
    }

    /// Makes all points those of an earlier release, and cuts the link.
    private void restartWithoutEpochs() throws IOException {
        site.stopHub();
        Path record = site.directory().resolve("vm1/machine.json");
        Files.writeString(
                record,
                ((ObjectNode) Json.parse(Files.readString(record)))
                        .remove(List.of("epochs", "crc32c"))
                        .toString());
        source.link.cut();
        site.startHub();
    }

    private void addVolume(byte[] contents) throws IOException {
        source.blankDisk("V2", BYTES).rot(0, ByteBuffer.wrap(contents));
        source.protect("V2");
        site.await(() -> site.status("vm1").path("volumes").size() == 2);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_volume_that_has_just_been_removed_blocks_neither_procedure(boolean isPlanned) throws Exception {
        addVolume(data(BYTES));
        source.remove("V2");
        site.awaitState("vm1", "synchronising");
        assertEquals(isPlanned, recover("force", !isPlanned).path("complete").asBoolean());
        byte[] written = writeOnHub();
        site.stopHub();
        site.startHub();
        site.execute("hub-return", "vm1");
        assertFailedBack(written);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_blank_volume_of_a_point_without_a_list_fails_back_only_if_written(boolean isWritten) throws Exception {
        byte[] expected = data(BYTES);
        addVolume(expected);
        restartWithoutEpochs();
        recover("at", "blank");
        assertTrue(site.status("vm1").path("advice").asString().contains("has grown since"));
        byte[] written = writeOnHub();
        source.hasGuest = true;
        source.link.heal();
        site.execute("hub-return", "vm1");
        site.await(() -> site.status("vm1").path("error").asString().contains("Stop the guest"));
        if (isWritten) {
            try (RemoteDevice guest = site.connect("vm1/V2")) {
                guest.write(0, ByteBuffer.wrap(data(512)), WriteFlag.DURABLE);
            }
            expected = site.read("vm1/V2");
        }
        source.hasGuest = false;
        assertFailedBack(written);
        assertArrayEquals(expected, source.contents("V2"));
    }

    @Test
    void a_forced_failback_keeps_the_guests_writes_on_a_hub_with_space() throws Exception {
        recover();
        byte[] written = writeOnHub();
        source.link.setRate(32 << 10);
        site.execute("hub-return", "vm1", "force", true);
        site.await(() -> !site.state("vm1").equals("returning"));
        source.kill();
        recover();
        assertArrayEquals(written, site.read("vm1/V1"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_failback_outlasts_the_pause_of_a_guest_that_is_reconnecting(boolean restartsHub) throws Exception {
        recover();
        byte[] written = writeOnHub();
        try (RemoteDevice _ = site.connect("vm1/V1")) {
            site.execute("hub-return", "vm1");
            if (restartsHub) {
                site.killHub(false);
            } else {
                source.kill();
            }
        }
        Duration restart = site.elapsed();
        if (restartsHub) {
            site.startHub();
        } else {
            source.start();
        }
        site.await(() -> !site.state("vm1").equals("returning"));
        assertTrue(site.elapsed().minus(restart).toSeconds() >= 16, "the failback has not waited for QEMU");
        assertFailedBack(written);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void an_overlay_that_was_copied_earlier_than_its_map_is_served_only_with_consent(boolean wasWritten)
            throws Exception {
        source.write("V1", 0, data(BYTES));
        recover();
        if (wasWritten) {
            writeOnHub();
        }
        Path file = site.directory().resolve("vm1/V1.recovered.data");
        byte[] early = Files.readAllBytes(file);
        try (RemoteDevice guest = site.connect("vm1/V1")) {
            guest.write(0, ByteBuffer.wrap(data(512)), WriteFlag.DURABLE);
        }
        site.stopHub();
        Files.write(file, early);
        site.startHub();
        assertThrows(IOException.class, () -> site.read("vm1/V1"));
        String error = site.status("vm1").path("error").asString();
        assertTrue(error.contains("truncate -s %d %s".formatted(BYTES, file)), error);
        // An earlier release extends the map but not the data file, so a restore would lose its writes.
        assertTrue(error.contains("after a downgrade, nothing is missing"), error);

        // The result is also the file of an earlier release.
        site.stopHub();
        Files.write(file, Arrays.copyOf(early, BYTES));
        site.startHub();
        byte[] written = writeOnHub();
        site.killHub(true);
        site.startHub();
        assertArrayEquals(written, site.read("vm1/V1"));
    }

    @Test
    void a_failback_zeroes_the_growth_since_a_point_without_sizes_only_by_force() throws Exception {
        source.write("V1", 0, data(BYTES));
        site.mark("vm1", "small");
        source.run(() -> new Gate(source.guest("V1")).resize(2 * BYTES));
        source.write("V1", BYTES, data(BYTES));
        site.mark("vm1", "grown");
        byte[] grown = source.contents("V1");
        restartWithoutEpochs();
        recover("at", "small");
        byte[] written = writeOnHub();
        assertFails("V1 from offset " + BYTES, () -> site.execute("hub-return", "vm1"));
        assertEquals("recovered", site.state("vm1"));
        site.execute("hub-return", "vm1", "force", true);
        // The status advises this command for a failback that waits.
        site.execute("hub-return", "vm1", "zero-damaged", true);
        source.link.heal();
        assertFailedBack(written);
        assertArrayEquals(grown, site.read("vm1/V1@grown"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_map_that_was_copied_earlier_than_its_overlay_is_served_only_with_consent(boolean crashes) throws Exception {
        recover();
        byte[] before = writeOnHub();
        Path map = site.directory().resolve("vm1/V1.recovered.map");
        byte[] early = Files.readAllBytes(map);
        try (RemoteDevice guest = site.connect("vm1/V1")) {
            guest.write(0, ByteBuffer.wrap(data(512)), WriteFlag.DURABLE);
        }
        if (crashes) {
            site.killHub(false);
        } else {
            site.stopHub();
        }
        Files.write(map, early);
        Files.write(Path.of(map + ".copy"), early);
        site.startHub();
        assertThrows(IOException.class, () -> site.read("vm1/V1"));
        String error = site.status("vm1").path("error").asString();
        Path file = map.resolveSibling("V1.recovered.data");
        assertTrue(error.contains("lacks 4 KiB") && error.contains("truncate -s %d %s".formatted(BYTES, file)), error);

        site.stopHub();
        Files.write(file, Arrays.copyOf(Files.readAllBytes(file), BYTES));
        site.startHub();
        assertArrayEquals(before, site.read("vm1/V1"));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_recovered_disk_survives_a_crash_at_each_step_of_a_flush(boolean cutsPower) throws Exception {
        recover();
        boolean isFlushed = false;
        for (int changes = 0; !isFlushed; changes++) {
            byte[] before = site.read("vm1/V1");
            // The last clusters adjoin the stamps.
            int at = BYTES - 4096 * (changes + 1);
            try (RemoteDevice guest = site.connect("vm1/V1")) {
                site.drive.stopAfter(changes);
                guest.write(at, ByteBuffer.wrap(data(4096)), WriteFlag.NONE);
                guest.flush();
                guest.flush();
                isFlushed = true;
            } catch (IOException _) {
                // The drive has stopped.
            }
            site.killHub(cutsPower);
            site.startHub();
            byte[] after = site.read("vm1/V1");
            System.arraycopy(after, at, before, at, 4096);
            assertArrayEquals(before, after, "after %d changes".formatted(changes));
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_failback_waits_for_an_old_guest_that_has_not_reconnected(boolean hasClosedDisk) throws Exception {
        Process guest = new ProcessBuilder("cat").start();
        try {
            source.clients = Set.of((int) guest.pid());
            site.await(() -> source.recordsGuest("V1", guest));
            source.kill();
            source.clients = Set.of();
            recover("force", true);
            byte[] written = writeOnHub();
            site.execute("hub-return", "vm1");
            source.start();
            site.await(() -> site.status("vm1").path("error").asString().contains("are in use"));
            Path file = source.stateDirectory().resolve("V1.repagent.guests");
            String problem = source.status().problem();
            assertTrue(problem.contains("process " + guest.pid()) && problem.contains("delete " + file), problem);
            if (hasClosedDisk) {
                Files.delete(file);
            } else {
                guest.destroyForcibly();
            }
            assertFailedBack(written);
        } finally {
            guest.destroyForcibly();
        }
    }

    @Test
    void an_old_reader_does_not_hide_the_writes_of_a_failback() throws Exception {
        RemoteDevice reader = site.connect("vm1/V1");
        recover();
        byte[] written = writeOnHub();
        reader.abort(new BlockException(BlockException.Kind.GONE, "the link is cut"));
        reader.close();
        site.execute("hub-return", "vm1");
        assertFailedBack(written);
    }

    @Test
    void a_new_first_disk_does_not_lift_the_fence() throws Exception {
        recover("force", true);
        site.await(() -> source.status().problem().contains("recovered"));
        source.blankDisk("V0", BYTES);
        restartIsolated();
        assertFalse(sourceAcceptsWrite());
    }

    @Test
    void a_deposed_agent_stays_fenced_across_restarts_until_the_failback() throws Exception {
        recover("force", true);
        site.await(() -> source.status().problem().contains("recovered"));
        restartIsolated();
        assertFalse(sourceAcceptsWrite());
        byte[] written = writeOnHub();
        source.link.heal();
        site.execute("hub-return", "vm1");
        assertFailedBack(written);
        restartIsolated();
        assertTrue(sourceAcceptsWrite());
    }

    @Test
    void an_agent_whose_hub_is_lost_during_a_failover_advises_a_restart() throws Exception {
        writeOverSlowLink();
        try (QmpClient client = monitor()) {
            Future<JsonNode> _ = startFailover(client);
            source.link.cut();
        }
        assertFencedWithAdvice("restart the agent");
        restartIsolated();
        assertTrue(sourceAcceptsWrite());
    }

    @Test
    void an_agent_whose_hub_is_lost_after_a_failover_advises_deleting_its_bitmaps() throws Exception {
        recover("force", true);
        site.await(() -> source.status().problem().contains("recovered"));
        restartIsolated();
        assertFencedWithAdvice("*.repagent");
        source.stop();
        Files.delete(source.stateDirectory().resolve("V1.repagent"));
        source.start();
        assertTrue(sourceAcceptsWrite());
    }

    private void assertFencedWithAdvice(String advice) throws IOException {
        boolean isShown = site.within(MINUTE, () -> source.status().problem().contains(advice));
        assertTrue(isShown, source.status().problem());
        assertFails(advice, () -> source.write("V1", 0, data(512)));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_new_hub_lifts_the_fence_but_needs_consent_after_an_unfinished_failback(boolean isReturning)
            throws Exception {
        recover("force", true);
        site.await(() -> source.status().problem().contains("recovered"));
        if (isReturning) {
            source.hasGuest = true;
            site.execute("hub-return", "vm1");
            site.await(() -> site.status("vm1").path("error").asString().contains("Stop the guest"));
        }
        site.killHub(false);
        source.hasGuest = false;
        site.pass(Duration.ofSeconds(2));
        assertFalse(isReturning && source.status().problem().contains("*.repagent"));
        DirectoryCopy.deleteFiles(site.directory());
        site.startHub();
        if (isReturning) {
            site.await(() -> source.status().problem().contains("inconsistent"));
            acceptAgent();
        }
        assertFailedBack(source.contents("V1"));
    }

    private void restartIsolated() throws IOException {
        source.kill();
        source.link.cut();
        source.start();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_host_that_returns_after_a_failback_to_a_larger_drive_is_fenced(boolean isNewHostDown) throws Exception {
        source.link.cut();
        recover("force", true);
        byte[] written = Arrays.copyOf(writeOnHub(), BYTES + 512);
        SourceHost old = source;
        source = site.addSource("vm1", written.length, "V1");
        source.start();
        site.execute("hub-return", "vm1");
        acceptAgent();
        assertFailedBack(written);
        if (isNewHostDown) {
            source.stop();
            site.stopHub();
            site.startHub();
        }
        source = old;
        source.link.heal();
        assertTrue(site.within(MINUTE, () -> !sourceAcceptsWrite()));
    }

    @Test
    void a_failover_can_be_repeated_during_a_failback() throws Exception {
        byte[] full = data(BYTES);
        source.write("V1", 0, full);
        site.mark("vm1", "full");
        recover("at", "blank");
        writeOnHub();
        source.hasGuest = true;
        site.execute("hub-return", "vm1");
        site.await(() -> !Arrays.equals(full, source.contents("V1")));
        recover("at", "full", "force", true);
        assertEquals("recovered", site.state("vm1"));
        source.hasGuest = false;
        site.execute("hub-return", "vm1");
        assertFailedBack(full);
    }

    @Test
    void a_silent_agent_does_not_prevent_a_failover() throws Exception {
        source.link.setRate(0);
        site.pass(Duration.ofSeconds(2));
        assertFalse(recover().path("complete").asBoolean());
    }

    @Test
    void repeating_a_failover_discards_writes_only_by_force() throws Exception {
        source.write("V1", 0, data(BYTES));
        site.mark("vm1", "full");
        recover("at", "blank");
        recover("at", "full");
        assertArrayEquals(source.contents("V1"), site.read("vm1/V1"));
        byte[] written = writeOnHub();
        site.killHub(true);
        site.startHub();
        assertFails("--force", () -> recover("at", "blank"));
        assertFails("typo", () -> recover("at", "typo", "force", true));
        try (RemoteDevice guest = site.connect("vm1/V1")) {
            // The server registers a client after its last handshake reply, and before its first request.
            guest.read(0, ByteBuffer.allocate(512));
            assertFails("stop the guest", () -> recover("at", "blank", "force", true));
        }
        for (int changes = 0; ; changes++) {
            assertArrayEquals(written, site.read("vm1/V1"));
            site.drive.stopAfter(changes);
            try {
                recover("at", "blank", "force", true);
                break;
            } catch (IOException e) {
                assertTrue(changes < 50, e::toString);
            } finally {
                site.killHub(true);
                site.startHub();
            }
        }
        site.execute("hub-return", "vm1");
        assertFailedBack(new byte[BYTES]);
    }

    @Test
    void a_failback_waits_for_a_deposed_guest_whose_agent_missed_the_failover() throws Exception {
        source.hasGuest = true;
        source.link.cut();
        recover("force", true);
        assertTrue(sourceAcceptsWrite());
        byte[] written = writeOnHub();
        site.execute("hub-return", "vm1");
        source.link.heal();
        site.await(() -> site.status("vm1").path("error").asString().contains("Stop the guest"));
        assertFalse(site.within(Duration.ofSeconds(20), this::sourceAcceptsWrite));
        assertEquals("returning", site.state("vm1"));
        source.hasGuest = false;
        assertFailedBack(written);
        assertThrows(IOException.class, this::writeOnHub);
    }

    @Test
    void the_status_gives_the_size_that_a_new_disk_needs() throws Exception {
        source.run(() -> new Gate(source.guest("V1")).resize(2 * BYTES));
        site.mark("vm1", "grown");
        source.kill();
        recover("at", "blank");
        assertEquals(2 * BYTES, site.status("vm1").at("/volumes/0/bytes").asLong());
        source.blankDisk("V1", BYTES);
        site.execute("hub-return", "vm1");
        source.start();
        acceptAgent();
        site.await(() -> site.status("vm1").path("error").asString().contains("grow the disk"));
    }

    @Test
    void each_step_checks_the_space_on_the_hub() throws Exception {
        site.drive.setFreeBytes(0);
        assertFails("disk is full", this::recover);
        site.drive.setFreeBytes(1L << 30);
        assertTrue(sourceAcceptsWrite());
        recover();
        byte[] written = writeOnHub();
        site.drive.setFreeBytes(BYTES / 4);
        assertFails("of space on the hub", () -> site.execute("hub-return", "vm1"));
        assertEquals("recovered", site.state("vm1"));
        source.link.cut();
        site.execute("hub-return", "vm1", "force", true);
        site.execute("hub-return", "vm1", "zero-damaged", true);
        source.link.heal();
        assertFailedBack(written);
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 2, 4, 6, 8, 10, 12, 14, 16, 20, 24, 28, 32})
    void the_hub_keeps_the_guests_writes_through_a_power_cut_in_a_failback(int changes) throws Exception {
        source.write("V1", 0, data(BYTES));
        site.mark("vm1", "full");
        byte[] full = source.contents("V1");
        source.kill();
        recover("at", "blank");
        byte[] written = writeOnHub();
        site.execute("hub-return", "vm1");
        site.drive.stopAfter(changes);
        source.start();
        site.await(() -> site.status("vm1").path("error").isString()
                || !site.state("vm1").equals("returning"));
        site.killHub(true);
        source.kill();
        source.drive.cutPower(random);
        site.startHub();
        assertArrayEquals(written, site.read("vm1/V1"));
        source.start();
        assertFailedBack(written);
        assertArrayEquals(full, site.read("vm1/V1@full"));
    }
}
