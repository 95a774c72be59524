package dev.lockstep.cli.quorum;

import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.ScrubText;
import dev.lockstep.qmp.Json;
import java.util.ArrayList;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Formats an entry of `quorum-status` for a terminal.
final class QuorumText {
    private QuorumText() {}

    /// Returns a heading, the table of the children, and a line for each problem.
    static String status(JsonNode quorum) {
        ArrayNode rows = Json.array();
        List<String> notes = new ArrayList<>();
        for (JsonNode child : quorum.path("children")) {
            String name = child.path("filename").asString();
            ObjectNode row = rows.addObject().put("child", name);
            for (String key : List.of("state", "faults", "damaged-bytes", "outdated-bytes", "repaired-bytes")) {
                row.set(key, child.path(key));
            }
            if (child.has("problem")) {
                notes.add(name + rule(child) + ": " + child.path("problem").asString());
            } else if (isReplica(child)) {
                notes.add(
                        name
                                + ": the quorum neither reads nor tracks this COLO replica; see `lockstep ctl query-replication`");
            }
        }
        quorum.path("state-problems").forEach(problem -> notes.add(problem.asString()));
        notes.add("Checksums: " + checksums(quorum));
        if (quorum.path("encrypted").asBoolean()) {
            notes.add("Encryption: LUKS");
        }
        ScrubText.of(quorum.path("scrub"), quorum.path("size").asLong()).ifPresent(it -> notes.add("Scrub: " + it));
        notes.add("State files: " + quorum.path("state-files").size());
        String node = quorum.path("node-name").asString();
        long added = quorum.path("children")
                .valueStream()
                .filter(it -> it.has("replaces") || it.has("joining"))
                .count();
        String server = quorum.path("hosts").size() > 1
                ? ", served by " + quorum.path("server").asString()
                : "";
        return "Quorum%s: %s, threshold %s of %d%s%s%n%s%n%s"
                .formatted(
                        node.startsWith("#") ? "" : " " + node,
                        quorum.path("healthy").asBoolean() ? "healthy" : "degraded",
                        quorum.path("vote-threshold").asString(),
                        rows.size() - added,
                        server,
                        added == 0
                                ? ""
                                : quorum.findValue("joining") == null ? ", replacing a child" : ", adding a child",
                        AnswerTable.table(rows),
                        String.join("\n", notes));
    }

    private static String rule(JsonNode child) {
        return child.has("admission")
                ? " (admission rule %s)".formatted(child.path("admission").asString())
                : "";
    }

    private static String checksums(JsonNode quorum) {
        long unchecked = quorum.path("unchecked-bytes").asLong();
        if (unchecked > 0) {
            long percent = 100
                    - Math.ceilDiv(
                            100 * unchecked,
                            Math.max(unchecked, quorum.path("size").asLong()));
            boolean isFifo = quorum.path("read-pattern").asString().equals("fifo");
            return percent + " % computed" + (isFifo ? "" : "; reads compare all children in the rest");
        } else if (quorum.path("checksums").asBoolean()) {
            return "complete";
        } else if (quorum.path("encrypted").asBoolean()) {
            return "none, because they would reveal the content of the encrypted children";
        }
        return quorum.path("state-files").isEmpty() ? "none, because the quorum has no state file" : "none";
    }

    private static boolean isReplica(JsonNode child) {
        return child.path("state").asString().equals("write-only");
    }

    /// Returns the last line of a verification.
    static String verdict(JsonNode quorum, boolean agrees, long undecidedBytes) {
        if (undecidedBytes > 0) {
            return ("%d bytes have no majority and no copy that a checksum confirms. They were not changed. Choose their"
                            + " data with --repair --prefer CHILD, or restore a backup.")
                    .formatted(undecidedBytes);
        }
        if (!agrees) {
            return "The problems above remain.";
        }
        return quorum.path("children").valueStream().anyMatch(QuorumText::isReplica)
                ? "The replica was not compared. The other children agree."
                : "All children agree.";
    }
}
