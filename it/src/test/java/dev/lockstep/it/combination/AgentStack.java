package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.OPERATION;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.JsonNode;

/// An agent and its hub. A checkpoint is a named recovery point.
final class AgentStack extends Stack {
    private final Server hub;
    private final Map<String, Model> points = new LinkedHashMap<>();
    private int marks;

    AgentStack(Scenario scenario) {
        super(scenario);
        hub = scenario.server("hub");
    }

    @Override
    void start() throws Exception {
        image = createImage(chosen.diskBytes());
        Path link = scenario.directory.resolve("link");
        Path root = scenario.drive.root;
        hub.start(
                false,
                "hub serve --dir %s/hub --listen unix:%s --export unix:%s --monitor unix:%s"
                        .formatted(root, link, hub.exportSocket, hub.monitorSocket));
        server.start(
                needsProcess(),
                "agent --name top --hub unix:%s %s --state %s/agent --export unix:%s --monitor unix:%s"
                        .formatted(link, diskOptions(image), root, server.exportSocket, server.monitorSocket));
        guest = scenario.connect(server.uri("top"), new Model(initial));
    }

    @Override
    List<Server> servers() {
        return List.of(server, hub);
    }

    @Override
    void verify() throws Exception {
        super.verify();
        if (server.isRunning()) {
            mark();
            for (Map.Entry<String, Model> point : points.entrySet()) {
                // A recovery point from before a resize can have either size.
                try (Guest reader = scenario.connect(hub.uri("top/top@" + point.getKey()), point.getValue())) {
                    reader.verifyContents();
                }
            }
        }
    }

    @Override
    void checkpoint() throws Exception {
        mark();
        work();
    }

    private String mark() throws Exception {
        Server.await(
                "a protected machine",
                () -> server.query("query-agent").path("state").asString().equals("protected"));
        String name = "point" + marks++;
        hub.execute("hub-mark", "{'machine':'top','name':'%s'}", name);
        points.put(name, guest.model.copy());
        return name;
    }

    @Override
    void failOver() throws Exception {
        String point = mark();
        work();
        guest.close();
        assertTrue(server.terminate(), "the agent's stop has failed");
        scenario.expect("the source's image", image, guest.model.copy());
        JsonNode reply = hub.execute("hub-recover", "{'machine':'top','at':'%s'}", point);
        guest = scenario.connect(
                reply.path("disks").path(0).asString(), points.get(point).copy());
    }

    @Override
    void resize(int size) throws Exception {
        server.execute("agent-resize", "{'volume':'top','size':%d}", size);
        guest.model.grow(size);

        reconnect(guest.model);
    }

    @Override
    void verifyStored() throws Exception {
        hub.restart();
        if (chosen.is(OPERATION, "failover")) {
            guest.model.checkStored(
                    "the recovered disk",
                    scenario.connect(guest.uri, guest.model).read(0, guest.model.size()));
            return;
        }
        if (chosen.is(ENDING, "full-disk")) {
            // A full hub may delete its oldest recovery points. The check fails if a later one is missing.
            List<String> listed = hub.execute("hub-points", "{'machine':'top'}").findValuesAsString("name");
            List<String> deleted = points.keySet().stream()
                    .takeWhile(name -> !listed.contains(name))
                    .toList();
            deleted.forEach(points::remove);
        }
        server.restart();
        reconnect(guest.model);
        resume();
        verify();
        stopAndVerify();
    }
}
