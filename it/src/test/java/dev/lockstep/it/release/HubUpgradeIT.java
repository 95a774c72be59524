package dev.lockstep.it.release;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Runs hubs and agents together with those of the previous release. No step needs the operator's consent.
@NeedsPeers
class HubUpgradeIT {
    private static final String MACHINE = "{\"machine\": \"vm1\"}";

    @TempDir
    private Path directory;

    private final Path released = Releases.launcher(Releases.PREVIOUS);

    private final List<Lockstep> started = new ArrayList<>();

    /// Write number N fills the Nth 64 KiB of the disk with the byte N, and the recovery point `afterN` follows it.
    private int writes;

    @BeforeEach
    void createDisk() throws IOException {
        Files.write(directory.resolve("a.raw"), new byte[1 << 20]);
    }

    @AfterEach
    void stopAll() {
        started.forEach(Lockstep::close);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_machine_fails_over_and_back_between_releases(boolean isHubNew) {
        Lockstep _ = startHub(isHubNew);
        Lockstep agent = startAgent(!isHubNew);
        writeAndMark(agent);
        write(agent.uri());
        failOver();
        awaitStatus("agent.mon", "query-agent", "was recovered at the hub");
        String _ = Guest.runFailing(agent.uri(), "write -P 99 0 4k");
        failBack(agent);
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void either_end_is_upgraded_first_and_may_crash(boolean isHubFirst) {
        Lockstep hub = startHub(false);
        Lockstep agent = startAgent(false);
        writeAndMark(agent);
        for (int restart = 0; restart < 3; restart++) {
            hub.kill9();
            write(agent.uri());
            agent.kill9();
            hub = startHub(isHubFirst || restart == 2);
            agent = startAgent(!isHubFirst || restart == 2);
            writeAndMark(agent);
        }
        assertHasWrites(export("@after1"), 1);
    }

    @Test
    void both_are_upgraded_while_the_machine_runs_on_the_hub() {
        Lockstep hub = startHub(false);
        Lockstep agent = startAgent(false);
        writeAndMark(agent);
        agent.kill9();
        failOver();
        assertEquals(0, hub.terminate(), hub::toString);
        Lockstep _ = startHub(true);
        assertHasWrites(export(""), writes);
        failBack(startAgent(true));
    }

    private void failOver() {
        JsonNode _ = execute("hub.mon", "hub-recover", MACHINE);
        assertHasWrites(export(""), writes);
        write(export(""));
    }

    private void failBack(Lockstep agent) {
        JsonNode _ = execute("hub.mon", "hub-return", MACHINE);
        writeAndMark(agent);
        assertHasWrites(agent.uri(), writes);
        assertHasWrites(export("@after1"), 1);
    }

    private void writeAndMark(Lockstep agent) {
        awaitStatus("hub.mon", "hub-status", "\"state\":\"protected\"");
        awaitStatus("agent.mon", "query-agent", "\"state\":\"protected\"");
        write(agent.uri());
        JsonNode _ = execute("hub.mon", "hub-mark", "{\"machine\": \"vm1\", \"name\": \"after%d\"}".formatted(writes));
        assertHasWrites(export("@after" + writes), writes);
    }

    private void write(String uri) {
        writes++;
        Guest.run(uri, "write -P %d %dk 64k".formatted(writes, 64 * writes));
    }

    private void assertHasWrites(String uri, int count) {
        List<String> command = new ArrayList<>(List.of("qemu-io", "-r", "-f", "raw", uri));
        for (int number = 0; number <= writes; number++) {
            command.addAll(List.of("-c", "read -P %d %dk 64k".formatted(number <= count ? number : 0, 64 * number)));
        }
        Peer.run(command.toArray(String[]::new)).expectSuccess();
    }

    private void awaitStatus(String monitor, String command, String part) {
        await().atMost(Lockstep.RUN_LIMIT).untilAsserted(() -> {
            String status = execute(monitor, command, "{}").toString();
            assertTrue(status.contains(part), status);
        });
    }

    private JsonNode execute(String socket, String command, String arguments) {
        try (Monitor monitor = new Monitor("unix:" + directory.resolve(socket))) {
            return monitor.execute(command, arguments);
        }
    }

    private String export(String point) {
        return "nbd+unix:///vm1/V1%s?socket=%s/past".formatted(point, directory);
    }

    private Lockstep startHub(boolean isNew) {
        return start(
                isNew,
                "hub serve --dir %1$s/replicas --listen unix:%1$s/hub --export unix:%1$s/past"
                        + " --monitor unix:%1$s/hub.mon");
    }

    private Lockstep startAgent(boolean isNew) {
        return start(
                isNew,
                "agent --name vm1 --hub unix:%1$s/hub --disk V1:raw=%1$s/a.raw --export unix:%1$s/guest"
                        + " --monitor unix:%1$s/agent.mon");
    }

    private Lockstep start(boolean isNew, String command) {
        started.add(Lockstep.start(
                isNew ? Releases.TESTED : released, command.formatted(directory).split(" ")));
        return started.getLast();
    }
}
