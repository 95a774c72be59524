package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.ScrubText;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;

/// `lockstep colo status`.
@Command(
        name = "status",
        description = {
            "Show a node's role, state, disk, peer or members, and clients, and what to do about a fault.",
            "",
            "Without a pair's name, --config or --monitor, list all pairs configured in /etc/lockstep;"
                    + " --json then prints an array.",
            "",
            "With --json, a node's status is one object with at least role, state (waiting, syncing, running, degraded,"
                    + " failing-over, stale, inconsistent, failed), epoch, generation, inSync,"
                    + " holdsWrites, bufferedBytes, integrity and peer (address, connected, lastHeardMs; or null). With members it also has node, primary, minReplicas,"
                    + " inSyncReplicas, holdReason and members."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep colo status vm1",
            "  lockstep colo status --monitor unix:/run/vm1.mon",
            "  lockstep colo status --json --monitor 127.0.0.1:4444 | jq -r .state"
        })
final class StatusCommand implements Callable<Integer> {
    private static final double PERCENT = 100;

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--json", description = "Print the status as JSON.")
    private boolean json;

    @Option(
            names = "--wait",
            description =
                    "First wait up to a minute for the node to start, and up to a minute for the pair to be running; a resync"
                            + " in progress is awaited without a limit. The exit status is 1 if a limit is reached.")
    private boolean wait;

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (!monitor.isGiven() && !wait) {
            ArrayNode pairs = PairList.query(ServerConfig.directory());
            System.out.println(json ? Json.text(pairs) : PairList.format(pairs));
            return 0;
        }
        if (wait) {
            monitor.awaitServer("lockstep colo status").close();
        }
        Task.Work<JsonNode> node = () -> monitor.execute("colo-status", Json.object());
        JsonNode status = wait ? RunningPair.await("lockstep colo status", node) : node.run();
        System.out.println(json ? Json.text(status) : formatText(status));
        return 0;
    }

    static String formatText(JsonNode status) {
        StringBuilder text = new StringBuilder();
        String state = status.path("state").asString();
        if (status.path("role").asString().equals("client")) {
            text.append("%s: attached without a disk, %s%n"
                    .formatted(status.path("name").asString(), state));
            line(text, "primary", status.path("primary").asString("none"));
            clients(text, status);
            return text.toString().stripTrailing();
        }
        text.append("%s: %s, %s: it %s%n"
                .formatted(status.path("name").asString(), status.path("role").asString(), state, sentence(status)));
        for (String key : List.of("mode", "disk", "arbiter")) {
            if (status.path(key).isString()) {
                line(
                        text,
                        key.equals("disk") ? "disk state" : key,
                        status.path(key).asString());
            }
        }
        line(text, "epoch", status.path("epoch").asString());
        line(text, "generation", status.path("generation").asString("none"));
        line(text, "in sync", inSync(status));
        if (status.path("outOfSyncBytes").asLong() > 0) {
            line(text, "out of sync", status.path("outOfSyncBytes").asLong() + " bytes");
        }
        if (status.path("role").asString().equals("secondary")
                && status.path("buffers").isString()) {
            line(
                    text,
                    "buffered",
                    "%d bytes (%s), of which a failover to the checkpoint drops %d of the primary's"
                            .formatted(
                                    status.path("bufferedBytes").asLong(),
                                    status.path("buffers").asString(),
                                    status.path("droppedBytes").asLong()));
        }
        JsonNode use = status.path("bufferUse");
        if (use.isObject()) {
            long held = use.path("bytes").asLong();
            long limit = Math.max(1, use.path("limitBytes").asLong());
            line(
                    text,
                    "buffers",
                    "%d of %d bytes (%.0f %%) used since the checkpoint"
                            .formatted(held, limit, PERCENT * held / limit));
        }
        if (status.has("members")) {
            members(text, status);
        } else {
            line(text, "peer", peer(status.path("peer"), isNew(status)));
        }
        if (status.path("policy").isObject() && !status.has("members")) {
            line(text, "peer lost", policy(status.path("policy")));
        }
        JsonNode sync = status.path("sync");
        if (sync.isObject() && !status.has("members")) {
            line(text, "copied", SyncReport.text(sync));
        }
        integrity(text, status.path("integrity"));
        long diskBytes = status.path("disks")
                .valueStream()
                .mapToLong(it -> it.path("sizeBytes").asLong())
                .sum();
        Optional<String> scrub = ScrubText.of(status.path("scrub"), diskBytes);
        scrub.ifPresent(it -> line(text, "scrub", it));
        JsonNode verification = status.path("verification");
        if (verification.isObject()
                && (scrub.isEmpty() || verification.path("differingBytes").asLong() > 0)) {
            long differing = verification.path("differingBytes").asLong();
            line(
                    text,
                    "verified",
                    "%d s ago: %s"
                            .formatted(
                                    verification.path("ageSeconds").asLong(),
                                    differing == 0
                                            ? "the copies are equal"
                                            : "at least " + differing + " bytes differ; run `lockstep colo verify`"));
        }
        clients(text, status);
        JsonNode hook = status.path("hook");
        if (hook.isObject()) {
            String error =
                    hook.path("error").isString() ? ": " + hook.path("error").asString() : "";
            line(
                    text,
                    "hook",
                    hook.path("name").asString() + " " + hook.path("result").asString() + error);
        }
        if (status.path("error").isString()) {
            line(text, "error", status.path("error").asString());
        }
        if (status.path("advice").isString()) {
            line(text, "to do", status.path("advice").asString());
        }
        boolean several = status.path("disks").size() > 1;
        if (several) {
            status.path("disks").forEach(disk -> line(text, "disk", disk(disk)));
        }
        for (String address : List.of(several ? "" : "export", "listen", "monitor")) {
            if (status.path(address).isString()) {
                line(text, address, status.path(address).asString());
            }
        }
        return text.toString().stripTrailing();
    }

    /// A waiting node cannot know whether its peer has been written to since both stopped.
    private static String inSync(JsonNode status) {
        if (status.path("inSyncReplicas").isNumber()) {
            return "%d of %d members; writes need %d"
                    .formatted(
                            status.path("inSyncReplicas").asInt(),
                            status.path("members").size(),
                            status.path("minReplicas").asInt());
        }
        if (!status.path("inSync").asBoolean()) {
            return "no";
        }
        return status.path("state").asString().equals(State.RUNNING.label())
                ? "yes"
                : "at the last clean stop; unknown until the peer connects";
    }

    private static void members(StringBuilder text, JsonNode status) {
        for (JsonNode member : status.path("members")) {
            String name = member.path("name").asString();
            List<String> facts = new ArrayList<>(List.of(member.path("role").asString()));
            if (!member.path("state").asString().equals("unknown")) {
                facts.add(member.path("state").asString());
            }
            if (member.path("sync").isObject()) {
                facts.add("copied " + SyncReport.text(member.path("sync")));
            }
            facts.add(
                    name.equals(status.path("node").asString())
                            ? "this node"
                            : member.path("address").asString());
            String error = member.path("error").isString()
                    ? " (%s)".formatted(member.path("error").asString())
                    : "";
            line(text, "member", name + ": " + String.join(", ", facts) + error);
        }
        if (status.path("holdReason").isString()) {
            line(text, "writes", "wait for " + status.path("holdReason").asString());
        }
    }

    private static void integrity(StringBuilder text, JsonNode integrity) {
        if (integrity.path("uncheckedBytes").asLong() > 0) {
            line(
                    text,
                    "unchecked",
                    integrity.path("uncheckedBytes").asLong() + " bytes have no confirmed checksums yet");
        }
        if (integrity.path("repairedBlocks").asLong() > 0) {
            line(
                    text,
                    "repaired",
                    integrity.path("repairedBlocks").asLong() + " blocks since the start; check the drive");
        }
        if (integrity.path("overwrittenBlocks").asLong() > 0) {
            line(
                    text,
                    "resynced",
                    integrity.path("overwrittenBlocks").asLong()
                            + " checked blocks of a peer were overwritten with unchecked data; if this drive is"
                            + " suspect, check the guest's data at the offsets in the log");
        }
        if (integrity.path("mismatchedBlocks").asLong() > 0) {
            line(
                    text,
                    "mismatched",
                    integrity.path("mismatchedBlocks").asLong()
                            + " unchecked blocks were served although they do not match their checksums; unless this"
                            + " node's disk was modified, check the drive and the guest's data");
        }
        for (JsonNode range : integrity.path("lost")) {
            line(
                    text,
                    "unreadable",
                    "%d bytes at offset %d; if no other node has them, overwrite them from a backup"
                            .formatted(
                                    range.path("length").asLong(),
                                    range.path("offset").asLong()));
        }
    }

    private static void clients(StringBuilder text, JsonNode status) {
        JsonNode clients = status.path("clients");
        if (clients.path("connections").asInt() > 0) {
            line(
                    text,
                    "clients",
                    "%d connected%s"
                            .formatted(
                                    clients.path("connections").asInt(),
                                    clients.path("owner").asBoolean() ? "; this host may write" : ""));
        }
        if (clients.path("waitingFor").isString()) {
            line(text, "requests", "wait for " + clients.path("waitingFor").asString());
        }
    }

    private static void line(StringBuilder text, String what, String value) {
        text.append("  %-11s %s%n".formatted(what, value));
    }

    private static boolean isNew(JsonNode status) {
        return !status.hasNonNull("generation")
                && status.path("state").asString().equals(State.WAITING.label());
    }

    private static String peer(JsonNode peer, boolean isNew) {
        if (!peer.isObject()) {
            return "none";
        }
        JsonNode lastHeardMs = peer.path("lastHeardMs");
        return "%s, %s, %s"
                .formatted(
                        peer.path("address").asString(),
                        peer.path("connected").asBoolean() ? "connected" : isNew ? "not paired yet" : "not connected",
                        lastHeardMs.isNumber() ? "last heard " + lastHeardMs.asLong() + " ms ago" : "never heard");
    }

    private static String policy(JsonNode policy) {
        String alone = policy.path("arbitrated").asBoolean()
                ? "then continue alone if the arbiter agrees"
                : "then continue alone";
        return "if %d ms pass without a heartbeat or %d ms without an answer; writes %s"
                .formatted(
                        policy.path("silentMs").asLong(),
                        policy.path("unansweredMs").asLong(),
                        policy.path("writes").asString().equals("continue") ? alone : "then wait for the peer");
    }

    private static String disk(JsonNode disk) {
        return "%s, %d bytes of %s%s"
                .formatted(
                        disk.path("export").asString(),
                        disk.path("sizeBytes").asLong(),
                        disk.path("file").asString(),
                        disk.path("headerBytes").asLong() > 0 ? ", encrypted" : "");
    }

    private static String sentence(JsonNode status) {
        String label = status.path("state").asString();
        if (status.has("members")
                && status.path("role").asString().equals("primary")
                && !label.equals(State.FAILED.label())) {
            int copies = status.path("inSyncReplicas").asInt();
            return status.path("holdsWrites").asBoolean()
                    ? "is holding writes"
                    : "is serving with %d of %d copies in sync"
                            .formatted(copies, status.path("members").size());
        }
        if (isNew(status) && status.path("peer").hasNonNull("lastHeardMs")) {
            return "is new, and is waiting for a promotion or a primary";
        }
        if (status.has("members") && label.equals(State.WAITING.label())) {
            return "is waiting for a primary";
        }
        if (status.has("members") && label.equals(State.RUNNING.label())) {
            return "holds every acknowledged write";
        }
        if (label.equals(State.DEGRADED.label())) {
            return status.path("role").asString().equals("secondary")
                    ? "has lost its primary"
                    : status.path("holdsWrites").asBoolean()
                            ? "has lost its peer and is holding writes"
                            : "is serving without a replica";
        }
        if (label.equals(State.SYNCING.label())) {
            return status.path("role").asString().equals("secondary")
                    ? "is receiving the primary's data"
                    : "is copying its data to the secondary";
        }
        return Arrays.stream(State.values())
                .filter(state -> state.label().equals(label))
                .map(State::sentence)
                .findFirst()
                .orElse("is in a state that this client does not know");
    }
}
