package dev.lockstep.cli.status;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.status.Report.Problem;
import dev.lockstep.colo.machine.State;
import dev.lockstep.metrics.ServerState;
import dev.lockstep.repagent.hub.ProtectionState;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// Collects the problems that a running server reports about itself: those of its health check, and the lost
/// redundancy that the health check tolerates. The messages and remedies are the server's. For one use.
final class ServerCheck {
    private static final Set<String> PROTECTED =
            Set.of(ProtectionState.PROTECTED.label(), ProtectionState.TESTING.label());

    private final ServerState server;
    private final List<String> states = new ArrayList<>();

    /// By subject.
    private final Map<String, Problem> problems = new LinkedHashMap<>();

    ServerCheck(ServerState server) {
        this.server = server;
    }

    Report report(String source, String name, String kind) throws IOException, InterruptedException {
        server.list("quorum-status").forEach(this::quorum);
        server.list("colo-status").forEach(this::pair);
        server.list("vm-status").forEach(this::guest);
        server.list("query-agent").forEach(this::agent);
        server.list("cluster-status").forEach(this::cluster);
        if (kind.equals("hub")) {
            List<JsonNode> machines = server.list("hub-status");
            machines.forEach(this::machine);
            states.add("%d of %d machines protected".formatted(machines.size() - problems.size(), machines.size()));
        }
        server.faults().forEach(fault -> add(fault.subject(), "unhealthy", fault.message()));
        String state = states.isEmpty() ? "running" : String.join("; ", states);
        return Report.examined(source, name, kind, state, List.copyOf(problems.values()));
    }

    private void quorum(JsonNode quorum) {
        int healthy = 0;
        for (JsonNode child : quorum.path("children")) {
            String name = text(child, "filename");
            if (child.has("problem")) {
                add(name, text(child, "state"), name + ": " + text(child, "problem"));
            } else {
                healthy++;
            }
        }
        states.add("%d of %d children healthy"
                .formatted(healthy, quorum.path("children").size()));
        String node = text(quorum, "node-name");
        List<String> others = quorum.path("state-problems")
                .valueStream()
                .map(JsonNode::asString)
                .toList();
        if (!others.isEmpty()) {
            add(node, others.size() + " problems", String.join("; ", others));
        }
        scrub(node, quorum.path("scrub"), "`lockstep quorum status`");
        long undecided = quorum.path("last-verify").path("undecided-bytes").asLong();
        if (undecided > 0) {
            add(
                    node + " verification",
                    "undecided",
                    undecided + " bytes have no majority; see `lockstep quorum verify`");
        }
    }

    private void pair(JsonNode pair) {
        String state = text(pair, "role") + ", " + text(pair, "state");
        states.add(state);
        String name = ShellWords.quoted(text(pair, "name"));
        String see = "see `lockstep colo status %s`".formatted(name);
        if (!text(pair, "state").equals(State.RUNNING.label()) || pair.hasNonNull("error")) {
            Set<String> conditions = new HashSet<>(List.of(state, text(pair, "disk"), text(pair, "connection")));
            String holding = pair.path("holdsWrites").asBoolean() ? "writes are suspended" : "";
            conditions.add(holding);
            add(new Problem(name, conditions, join(state, holding, text(pair, "error"), text(pair, "advice"), see)));
        }
        for (JsonNode member : pair.path("members")) {
            String subject = "the member " + text(member, "name");
            String condition = text(member, "state");
            if (condition.equals("disconnected") || condition.equals("syncing")) {
                add(subject, condition, join(subject + " is " + condition, text(member, "error"), see));
            }
        }
        if (text(pair, "arbiter").equals("unavailable")) {
            add("arbiter", "unavailable", "the arbiter is unavailable, so nothing fails over; check etcd");
        }
        scrub(name, pair.path("scrub"), "`lockstep colo status %s`".formatted(name));
        if (Stream.of("verification", "scrub")
                .anyMatch(key -> pair.path(key).path("differingBytes").asLong() > 0)) {
            add("copies", "differ", "the copies differ; run `lockstep colo verify %s` on the primary".formatted(name));
        }
        long lost = pair.path("integrity").path("lostBytes").asLong();
        if (lost > 0) {
            add(
                    "blocks",
                    "lost",
                    "%d bytes of this node's disk are damaged; run `lockstep colo verify %s` on the primary"
                            .formatted(lost, name));
        }
        JsonNode hook = pair.path("hook");
        if (text(hook, "result").equals("failed")) {
            add(
                    "hook",
                    "failed",
                    join("the hook %s has failed".formatted(text(hook, "name")), text(hook, "error"), see));
        }
    }

    private void scrub(String disk, JsonNode scrub, String command) {
        if (scrub.path("overdue").asBoolean()) {
            add(disk + " scrub", "overdue", join("the scrub is overdue", text(scrub, "obstacle"), "see " + command));
        }
    }

    private void guest(JsonNode guest) {
        String state = text(guest, "state");
        states.add("guest " + state);
        boolean runsHere = text(guest, "role").equals("primary") && !state.equals("shut-off");
        if (runsHere && !guest.path("faultTolerant").asBoolean()) {
            String see = "see `lockstep vm status %s`".formatted(ShellWords.quoted(text(guest, "name")));
            add(
                    "guest",
                    "unprotected",
                    join("the guest would not survive the loss of this host", text(guest, "cause"), see));
        }
    }

    private void agent(JsonNode agent) {
        String state = text(agent, "state");
        states.add(state);
        if (!state.equals("protected") || !text(agent, "problem").isEmpty()) {
            String remedy = "run `lockstep hub status` on the hub " + text(agent, "hub");
            add("replication", state, join("replication is in the state " + state, text(agent, "problem"), remedy));
        }
    }

    private void machine(JsonNode machine) {
        Set<String> conditions = Stream.of("damagedFiles", "keptPoints", "agentsAwaitingConsent")
                .filter(count -> machine.path(count).asInt() > 0)
                .collect(Collectors.toCollection(HashSet::new));
        if (!PROTECTED.contains(text(machine, "state")) || machine.hasNonNull("error")) {
            conditions.add(text(machine, "state"));
        }
        if (!conditions.isEmpty()) {
            String name = text(machine, "name");
            String cause = join(name + " " + text(machine, "sentence"), text(machine, "error"));
            add(new Problem(name, conditions, cause + ". Action: " + text(machine, "advice")));
        }
    }

    private void cluster(JsonNode cluster) {
        long online = cluster.path("hosts")
                .valueStream()
                .filter(it -> it.path("online").asBoolean())
                .count();
        states.add(
                "%d of %d hosts online".formatted(online, cluster.path("hosts").size()));
        for (JsonNode problem : cluster.path("problems")) {
            if (text(problem, "severity").equals("notice")) {
                continue;
            }
            Set<String> conditions = new HashSet<>(Set.of(text(problem, "severity")));
            List<String> clauses = new ArrayList<>(List.of(text(problem, "message")));
            for (JsonNode effect : problem.path("effects")) {
                effect.path("volumes").forEach(name -> conditions.add("volume " + name));
                effect.path("guests").forEach(name -> conditions.add("guest " + name));
                clauses.add(text(effect, "summary"));
            }
            clauses.add("see `lockstep cluster status`");
            String subject = text(problem, "cause") + " " + text(problem, "host");
            while (problems.containsKey(subject)) {
                // Several problems may have the same kind of cause.
                subject += "+";
            }
            add(new Problem(subject, conditions, join(clauses.toArray(String[]::new))));
        }
    }

    private void add(String subject, String condition, String message) {
        add(new Problem(subject, condition, message));
    }

    /// Keeps the first problem of a subject, because the health check repeats some.
    private void add(Problem problem) {
        problems.putIfAbsent(problem.subject(), problem);
    }

    private static String text(JsonNode object, String key) {
        return object.hasNonNull(key) ? object.path(key).asString() : "";
    }

    private static String join(String... clauses) {
        return Stream.of(clauses).filter(it -> !it.isEmpty()).distinct().collect(Collectors.joining("; "));
    }
}
