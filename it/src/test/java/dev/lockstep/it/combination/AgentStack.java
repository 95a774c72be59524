package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.ENDING;
import static dev.lockstep.it.combination.Dimension.OPERATION;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.repagent.Protocol;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// An agent and its hub. A checkpoint is a named recovery point.
final class AgentStack extends Stack {
    private static final Pattern BLANK = Pattern.compile("is blank.* hub accept top (\\w+)");
    private static final Pattern OVERWRITTEN = Pattern.compile("mostly overwritten.* hub accept top (\\w+)");

    private final Server hub;
    private final Map<String, Model> points = new LinkedHashMap<>();
    private int marks;

    /// Whether the ending has left a blank disk, which needs the operator's consent.
    private boolean isBlank;

    /// Whether the drive has lost writes behind the agent's back. If the guest then overwrites most of the disk before
    /// the hub connects, nothing shows that it is the same disk, and the hub asks for consent.
    private boolean hasLostWrites;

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
        Server.await("a protected machine", () -> {
            JsonNode status = server.query("query-agent");
            Matcher consent = (isBlank ? BLANK : OVERWRITTEN)
                    .matcher(status.path("problem").asText());
            if ((isBlank || hasLostWrites) && consent.find()) {
                isBlank = false;
                hasLostWrites = false;
                hub.execute("hub-accept", "{'machine':'top','agent':'%s'}", consent.group(1));
            }
            return status.path("state").asText().equals("protected");
        });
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
                reply.path("disks").path(0).asText(), points.get(point).copy());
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
            // A full hub deletes its oldest recovery points.
            points.clear();
        }
        byte[] replica = Files.readAllBytes(scenario.drive.root.resolve("hub/top/top.raw"));
        server.restart();
        reconnect(guest.model);
        isBlank = !endsCleanly() && isBlank(guest.read(0, replica.length), replica);
        hasLostWrites = chosen.is(ENDING, "failed-flush");
        resume();
        verify();
        stopAndVerify();
    }

    /// Whether a disk has zeroes in place of the first data of most of the replica's clusters.
    private static boolean isBlank(byte[] disk, byte[] replica) {
        byte[] zeroes = new byte[Protocol.CLUSTER_BYTES];
        int balance = 0;
        for (int at = 0; at < replica.length; at += zeroes.length) {
            int length = Math.min(zeroes.length, replica.length - at);
            int first = Arrays.mismatch(replica, at, at + length, zeroes, 0, length) & -512;
            if (first >= 0) {
                balance += Arrays.equals(disk, at + first, at + first + 512, zeroes, 0, 512) ? 1 : -1;
            }
        }
        return balance > 0;
    }
}
