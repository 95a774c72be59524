package dev.lockstep.metrics;

import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// Reads the state of any kind of server through its monitor. Thread-safe.
public record ServerState(Queries monitor) {
    /// States of a hub's machine in which the hub cannot store its writes.
    private static final Set<String> HUB_STORAGE_FAILURES = Set.of("failed", "paused");

    /// A failure of the health check.
    ///
    /// @param subject what has failed, such as an export or a child of a quorum
    public record Fault(String subject, String message) {}

    /// Returns the elements of a query's result, or nothing if the server lacks the command.
    public List<JsonNode> list(String query) throws IOException, InterruptedException {
        return list(query, Json.object());
    }

    /// Returns the elements of a query's result, or nothing if the server lacks the command.
    List<JsonNode> list(String query, ObjectNode arguments) throws IOException, InterruptedException {
        try {
            JsonNode answer = monitor.execute(query, arguments);
            return answer.isArray() ? answer.valueStream().toList() : List.of(answer);
        } catch (QmpException e) {
            if (e.errorClass() == ErrorClass.COMMAND_NOT_FOUND) {
                return List.of();
            }
            throw e;
        }
    }

    /// Returns whether the monitor has a command.
    boolean has(String command) throws IOException, InterruptedException {
        return list("query-commands").stream()
                .anyMatch(each -> each.path("name").asString().equals(command));
    }

    /// Returns `query-blockstats` with one entry per ID. Where a device and an export share an ID,
    /// the export is kept: it is listed last, and only exports count requests.
    Collection<JsonNode> exports() throws IOException, InterruptedException {
        Map<String, JsonNode> byId = new LinkedHashMap<>();
        list("query-blockstats").forEach(entry -> byId.put(entry.path("device").asString(), entry));
        return byId.values();
    }

    /// Returns one message per failure; nothing if the server is healthy.
    List<String> failures() throws IOException, InterruptedException {
        return failures(list(ClusterMetrics.QUERY));
    }

    /// Returns one message per failure, for a caller that has queried the cluster's status, which asks every host.
    ///
    /// @param clusters empty unless the server is a host of a cluster
    List<String> failures(List<JsonNode> clusters) throws IOException, InterruptedException {
        List<String> failures = new ArrayList<>();
        faults().forEach(fault -> failures.add(fault.message()));
        clusters.forEach(cluster -> failures.addAll(ClusterMetrics.failures(cluster)));
        return failures;
    }

    /// Returns what fails the health check, apart from a cluster's replicas.
    public List<Fault> faults() throws IOException, InterruptedException {
        List<Fault> failures = new ArrayList<>();
        List<JsonNode> pairs = list("colo-status");
        for (JsonNode status : list("query-status")) {
            if (!status.path("running").asBoolean(true)) {
                failures.add(new Fault("disk", "the disk has failed"));
                pairs.stream()
                        .filter(pair -> pair.path("error").isString())
                        .forEach(pair -> failures.add(fault(pair, "name")));
            }
        }
        for (JsonNode pair : pairs) {
            String name = pair.path("name").asString();
            if (failures.isEmpty() && pair.path("disk").asString().equals("failed")) {
                failures.add(new Fault("disk", name + ": the disk has failed"));
            }
            if (!pair.path("canServe").asBoolean(true)) {
                JsonNode cause = pair.path("clients").path("waitingFor");
                failures.add(new Fault(
                        "clients",
                        name + ": cannot serve clients"
                                + (cause.isString() ? " (%s)".formatted(cause.asString()) : "")));
            }
        }
        // A node of a pair reports its own disk state. Its export may reject or hold requests by design.
        if (pairs.isEmpty()) {
            for (JsonNode disk : list(DiskHealth.COMMAND)) {
                if (!disk.path("healthy").asBoolean()) {
                    failures.add(fault(disk, "device"));
                }
            }
        }
        for (JsonNode machine : list("hub-status")) {
            if (HUB_STORAGE_FAILURES.contains(machine.path("state").asString())) {
                failures.add(fault(machine, "name"));
            }
        }
        return failures;
    }

    /// Returns why clients should not send writes to this server; nothing if it is a healthy
    /// primary, or healthy and not part of a pair.
    List<String> reasonsNotPrimary() throws IOException, InterruptedException {
        List<String> reasons = failures();
        for (JsonNode pair : list("colo-status")) {
            String name = pair.path("name").asString();
            if (!pair.path("role").asString().equals("primary")) {
                reasons.add(name + ": this node is not the primary");
            } else if (pair.path("holdsWrites").asBoolean()) {
                reasons.add(name + ": writes are suspended");
            }
        }
        return reasons;
    }

    private static Fault fault(JsonNode object, String nameKey) {
        String name = object.path(nameKey).asString();
        return new Fault(name, name + ": " + object.path("error").asString("failed"));
    }
}
