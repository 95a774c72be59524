package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A connection to the node that carries out a command for the whole volume.
///
/// With members this is the primary, whichever member the user has selected. A node of a pair is used as it is.
///
/// @param status the node's `colo-status` when the connection was opened
record PrimaryMonitor(QmpClient client, JsonNode status) implements AutoCloseable {
    static PrimaryMonitor connect(MonitorOption monitor) throws IOException, InterruptedException {
        PrimaryMonitor selected = open(monitor.connect());
        JsonNode status = selected.status();
        if (!status.has("members") || status.path("role").asString().equals("primary")) {
            return selected;
        }
        selected.close();
        String name = status.path("name").asString();
        JsonNode primary = status.path("members")
                .valueStream()
                .filter(member -> member.path("role").asString().equals("primary"))
                .findFirst()
                .orElseThrow(() ->
                        new IOException("%s has no primary; `lockstep colo status` shows the cause".formatted(name)));
        try {
            return open(monitor.connect(
                    Address.parse(primary.path("address").asString()),
                    MonitorOption.CONNECT_TIMEOUT,
                    new QmpClient.Listener() {}));
        } catch (IOException | IllegalArgumentException e) {
            throw new IOException(
                    "cannot reach %s, the primary of %s: %s; run the command there"
                            .formatted(primary.path("name").asString(), name, e.getMessage()),
                    e);
        }
    }

    private static PrimaryMonitor open(QmpClient client) throws IOException, InterruptedException {
        try {
            return new PrimaryMonitor(
                    client, client.execute("colo-status", Json.object(), MonitorOption.ANSWER_TIMEOUT));
        } catch (IOException | InterruptedException | RuntimeException e) {
            client.close();
            throw e;
        }
    }

    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return client.execute(command, arguments, MonitorOption.ANSWER_TIMEOUT);
    }

    /// Returns the volume's name.
    String name() {
        return status.path("name").asString();
    }

    boolean hasMembers() {
        return status.has("members");
    }

    @Override
    public void close() {
        client.close();
    }
}
