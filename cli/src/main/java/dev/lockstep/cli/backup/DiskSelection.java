package dev.lockstep.cli.backup;

import dev.lockstep.control.ondemand.HoldCommand;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.JsonNode;

/// The disks of one backup.
///
/// @param names the exports or nodes to back up; empty for all exports
/// @param failures a message for each disk that is left out because it cannot be opened
record DiskSelection(List<String> names, List<String> failures) {
    /// Makes a server open its images or kept overlays that have no client, until the connection to it ends.
    ///
    /// @param given the disks that the user has named
    /// @throws IOException if a named disk cannot be opened, or none can
    static DiskSelection open(Server server, List<String> given) throws IOException, InterruptedException {
        if (!server.query("query-commands").findValuesAsString("name").contains(HoldCommand.NAME)) {
            return new DiskSelection(given, List.of());
        }
        JsonNode reply = server.execute(HoldCommand.NAME, Json.of(Map.of("ids", given)));
        List<String> failures = reply.path("failures")
                .propertyStream()
                .map(it -> "cannot back up '%s': %s"
                        .formatted(it.getKey(), it.getValue().asString()))
                .toList();
        // No job can run below an open overlay, whose backup includes the template's data anyway.
        List<String> open = server.query("query-block-exports").findValuesAsString("id").stream()
                .filter(id -> !id.equals(reply.path("template").asString()))
                .sorted()
                .toList();
        if (!failures.isEmpty() && (!given.isEmpty() || open.isEmpty())) {
            throw new IOException(String.join("; ", failures));
        }
        return new DiskSelection(given.isEmpty() ? open : given, failures);
    }
}
