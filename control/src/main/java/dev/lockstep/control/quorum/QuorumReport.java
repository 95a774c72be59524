package dev.lockstep.control.quorum;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.block.replication.ReplicationStatus;
import dev.lockstep.image.QuorumNotes;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.qmp.Json;
import dev.lockstep.scrub.ScrubStatus;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.OptionalLong;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Reports the children of the quorums in a graph.
@SuppressWarnings("InvalidBlockTag")
public record QuorumReport(Graph graph) {
    /// Returns the reply of `query-quorum`.
    ArrayNode children() {
        ArrayNode all = Json.array();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof QuorumDevice quorum) {
                quorum.status().forEach(child -> all.add(child(node, child)));
            }
        }
        return all;
    }

    /// Returns an entry of `query-quorum`.
    public ObjectNode child(Node quorum, ChildStatus status) {
        ObjectNode entry = Json.object()
                .put("quorum", quorum.name())
                .put("node-name", status.child().currentName(graph))
                .put("filename", status.name())
                .put("faults", status.faults())
                .put("damaged-bytes", status.damagedBytes())
                .put("repaired-bytes", status.repairedBytes())
                .put("outdated-bytes", status.outdatedBytes())
                .put("state", status.state().name().toLowerCase(Locale.ROOT).replace('_', '-'));
        if (status.admission() != null) {
            entry.put("admission", status.admission());
        }
        if (status.replaces() != null) {
            entry.put("replaces", status.replaces());
        } else if (!status.isMember()) {
            entry.put("joining", true);
        }
        String problem = status.state() == ChildStatus.State.WRITE_ONLY ? replicaError(status) : status.problem();
        return problem == null ? entry : entry.put("problem", problem);
    }

    /// A replica hides its failures from the quorum.
    private @Nullable String replicaError(ChildStatus child) {
        return ReplicationStatus.ofAll(graph).stream()
                .filter(it -> it.node().equals(child.child().currentName(graph)))
                .flatMap(it -> Stream.ofNullable(it.error()))
                .findFirst()
                .orElse(null);
    }

    /// Returns the state of a quorum and its children, for `quorum-status`.
    ObjectNode quorum(Node node, QuorumDevice quorum) {
        List<ObjectNode> children =
                quorum.status().stream().map(child -> child(node, child)).toList();
        List<String> problems = problems(node, quorum);
        OptionalLong unchecked = quorum.uncheckedBytes();
        ObjectNode entry = Json.object()
                .put("node-name", node.name())
                .put("healthy", problems.isEmpty() && children.stream().noneMatch(child -> child.has("problem")))
                .put("vote-threshold", quorum.options().threshold())
                .put("read-pattern", quorum.options().readPattern().name().toLowerCase(Locale.ROOT))
                .put("size", quorum.size())
                .put("encrypted", quorum.sources().stream().allMatch(ChildSource::isEncrypted))
                .put("checksums", unchecked.isPresent());
        quorum.id().ifPresent(id -> entry.put("uuid", id.toString()));
        unchecked.ifPresent(bytes -> entry.put("unchecked-bytes", bytes));
        entry.set("scrub", scrub(quorum.scrubStatus()));
        entry.putArray("children").addAll(children);
        quorum.stateFiles().forEach(entry.putArray("state-files")::add);
        problems.forEach(entry.putArray("state-problems")::add);
        return entry;
    }

    /// Does what [Json#of(Record)] does, without the mapper, which would delay a command on a stopped quorum.
    private static ObjectNode scrub(ScrubStatus status) {
        return Json.object()
                .put("ageSeconds", status.ageSeconds())
                .put("repairedBytes", status.repairedBytes())
                .put("differingBytes", status.differingBytes())
                .put("progressBytes", status.progressBytes())
                .put("overdue", status.overdue())
                .put("obstacle", status.obstacle());
    }

    /// Returns an entry of `query-disk-health` for each problem of a quorum or of its children.
    public ArrayNode problems() {
        ArrayNode all = Json.array();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof QuorumDevice quorum) {
                quorum.status().forEach(child -> add(all, child.name(), child.problem()));
                problems(node, quorum).forEach(problem -> add(all, node.name(), problem));
            }
        }
        return all;
    }

    /// Returns the problems that concern no single child.
    private List<String> problems(Node node, QuorumDevice quorum) {
        List<String> found = new ArrayList<>(quorum.stateProblems());
        String successor = quorum.switchedTo();
        if (successor.isEmpty()) {
            // No disk has left the quorum, so it is a template for any overlays, and a merge would damage the others.
            return found;
        }
        List<Node> overlays =
                graph.nodes().stream().filter(it -> takesWritesOf(it, node)).toList();
        for (Node overlay : overlays) {
            if (QuorumNotes.of(graph, overlay).quorums().isEmpty()) {
                found.add(
                        ("the disk's new writes have only one copy, in the overlay %s. To store them in the quorum, run"
                                        + " `lockstep disk merge --base quorum`, which overwrites the snapshot's earlier data")
                                .formatted(overlay.filename()));
            }
        }
        if (overlays.isEmpty() && !successor.startsWith(ImagePlace.QUORUM)) {
            found.add(("the quorum lacks the later writes of its disk, which has switched to %s. If that is a snapshot,"
                            + " serve it and complete `lockstep disk merge --base quorum`")
                    .formatted(successor));
        }
        return found;
    }

    /// Whether a node is the top of a chain in which a quorum is read-only. A backup's overlay leaves it writable.
    private boolean takesWritesOf(Node top, Node quorum) {
        Gate edge = top.children().get("backing");
        Node base = edge == null ? null : graph.target(edge);
        return base != null && graph.isAbove(base, quorum) && isReadOnly(base) && !isReadOnly(top);
    }

    private static boolean isReadOnly(Node node) {
        return node.device().capabilities().readOnly();
    }

    private static void add(ArrayNode all, String device, @Nullable String problem) {
        if (problem != null) {
            all.addObject().put("device", device).put("healthy", false).put("error", problem);
        }
    }
}
