package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.JsonNode;

/// What the rows of the agent and the hub share: one machine with one disk. Each row administers one end, while the
/// other keeps running.
abstract class ProtectionRow extends Row {
    /// The named recovery points, all of which must remain.
    final Map<String, byte[]> points = new LinkedHashMap<>();

    @Override
    List<String> siteNames() {
        return List.of("agent", "hub");
    }

    Site agent() {
        return sites.getFirst();
    }

    Site hub() {
        return sites.getLast();
    }

    @Override
    void create(Column column) throws IOException {
        agent().createFile(agent().image(), expected);
        start();
    }

    @Override
    void start() {
        hub().start("hub serve --dir %s --listen %s --export unix:%s --monitor %s"
                .formatted(hub().files(), hub().listen(), hub().socket("points"), hub().unixMonitor()));
        agent().start("agent --name vm1 --hub %s --disk V1:raw=%s --export unix:%s --monitor %s%s"
                .formatted(
                        hub().listen(),
                        agent().image(),
                        agent().socket("guest"),
                        agent().unixMonitor(),
                        agent().stateOption(agent().files())));
    }

    @Override
    String guestUri() {
        return "nbd+unix:///V1?socket=" + agent().socket("guest");
    }

    JsonNode machine() {
        return query(hub().unixMonitor(), "hub-status").path(0);
    }

    @Override
    void awaitHealthy() {
        eventually(() -> {
            JsonNode machine = machine();
            JsonNode agent = query(agent().unixMonitor(), "query-agent");
            String both = machine + " " + agent;
            assertEquals("protected", machine.path("state").asString(), both);
            assertEquals("protected", agent.path("state").asString(), both);
            assertFalse(machine.hasNonNull("error") || both.contains("hub accept"), both);
        });
    }

    @Override
    void checkCopies() throws IOException {
        String name = "point" + points.size();
        lockstep("hub mark vm1 %s --monitor %s".formatted(name, hub().unixMonitor()));
        points.put(name, expected.clone());
        assertHasDisk(agent().image());
        checkPoints();
    }

    void checkPoints() throws IOException {
        for (Map.Entry<String, byte[]> point : points.entrySet()) {
            assertArrayEquals(point.getValue(), readPoint("@" + point.getKey()), point.getKey());
        }
        lockstep("hub verify --monitor " + hub().unixMonitor());
    }

    byte[] readPoint(String selector) throws IOException {
        return read("nbd+unix:///vm1/V1%s?socket=%s".formatted(selector, hub().socket("points")));
    }

    @Override
    void runCommandsAsRoot() {
        lockstep("img info -U -f raw " + agent().image());
        lockstep("hub test vm1 --monitor " + hub().unixMonitor());
        lockstep("hub test vm1 --end --monitor " + hub().unixMonitor());
    }
}
