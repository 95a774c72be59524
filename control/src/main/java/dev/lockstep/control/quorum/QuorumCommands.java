package dev.lockstep.control.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.Progress;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.job.ImageWork;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.QuorumTree;
import dev.lockstep.image.QuorumVerification;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The commands that report, verify and repair quorums.
@SuppressWarnings("InvalidBlockTag")
public final class QuorumCommands {
    private final Names names;
    private final Graph graph;
    private final NodeCommands nodes;
    private final JobCommands jobs;
    private final Registry drivers;
    private final UserObjects objects;

    /// The bytes that each quorum's last complete verification could not decide.
    private final Map<QuorumDevice, Long> undecided = Collections.synchronizedMap(new WeakHashMap<>());

    /// Arguments of `quorum-verify`.
    record Verification(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            @Argument("The quorum.") String nodeName,

            @Argument(value = "Whether to overwrite outdated and outvoted data.", otherwise = "false")
            boolean repair,

            @Argument("With `repair`: the child whose data is kept where no majority decides.") @Nullable
            String prefer,

            @Argument(
                    value = "Whether to repair children that look like separately written images.",
                    otherwise = "false")
            boolean raw) {}

    /// Arguments of `quorum-replace`.
    record Replacement(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            @Argument("The quorum.") String nodeName,

            @Argument("The file name or URI of the child to remove.")
            String child,

            @Argument("The path, URI or `json:` name of the new child. A missing file is created.")
            String target,

            @Argument(value = "Whether to overwrite a target that contains data.", otherwise = "false")
            boolean force) {}

    /// @param objects the secrets with which new children are encrypted
    public QuorumCommands(Names names, NodeCommands nodes, JobCommands jobs, Registry drivers, UserObjects objects) {
        this.objects = objects;
        this.names = names;
        this.graph = names.graph();
        this.nodes = nodes;
        this.jobs = jobs;
        this.drivers = drivers;
    }

    public List<Command<?>> commands() {
        return List.of(
                Command.query(
                        "query-quorum",
                        "Lists the children of all quorums, with their states, the rules that have admitted them, their faults, and"
                                + " their damaged, outdated and repaired bytes. QEMU has no such command.",
                        _ -> new QuorumReport(graph).children()),
                Command.query(
                        "quorum-status",
                        "Lists all quorums, each with its children, its state files, the `name` that opens it, and the"
                                + " result of its `last-verify`. QEMU has no such command.",
                        _ -> status()),
                Command.action(
                        "quorum-verify",
                        "Starts a job that compares all data of a quorum's children. `quorum-status` then has the"
                                + " findings. QEMU has no such command.",
                        Verification.class,
                        this::verify),
                Command.action(
                        "quorum-replace",
                        "Starts a job that copies a quorum's disk to a new child, and then removes an old one. If that"
                                + " replacement was interrupted, the job completes it. QEMU has no such command.",
                        Replacement.class,
                        this::replace));
    }

    private ArrayNode status() throws IOException {
        ArrayNode all = Json.array();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof QuorumDevice quorum) {
                ObjectNode entry = new QuorumReport(graph).quorum(node, quorum).put("name", name(node, quorum));
                Long bytes = undecided.get(quorum);
                if (bytes != null) {
                    entry.putObject("last-verify").put("undecided-bytes", bytes);
                }
                all.add(entry);
            }
        }
        return all;
    }

    /// Returns the name that opens a quorum with its current children.
    private String name(Node node, QuorumDevice quorum) throws BlockException {
        List<Option> children = new ArrayList<>();
        String pending = QuorumEdge.pendingRole(quorum);
        for (QuorumEdge edge : QuorumEdge.of(quorum)) {
            if (edge.role().equals(pending)) {
                continue;
            }
            Options own = edge.options();
            Node child = ChildOptions.child(graph, node, edge.role());
            if (own != null) {
                children.add(withoutCommon(own));
            } else if (child != null) {
                children.add(nodes.nodeNames().asChild(child));
            }
        }
        Options options = nodes.described(node)
                .with("driver", "quorum")
                .with("vote-threshold", new Option.Whole(quorum.options().threshold()))
                .with("children", new Option.Items(children))
                .without("prefer");
        return QuorumName.format(new QuorumTree(withoutCommon(options)));
    }

    /// Removes the options that do not affect the content, from a node and its file.
    private static Options withoutCommon(Options node) {
        Options rest = node.find("file") instanceof Options file ? node.with("file", withoutCommon(file)) : node;
        for (String key : NodeNames.COMMON) {
            rest = rest.without(key);
        }
        return rest;
    }

    private void verify(Verification asked) throws IOException {
        Node node = names.node(asked.nodeName());
        QuorumDevice quorum = idleQuorum(node);
        if (asked.prefer() != null && !asked.repair()) {
            throw new QmpException("Parameter 'prefer' requires 'repair'");
        }
        var how = new QuorumVerification(asked.repair(), asked.prefer(), asked.raw());
        start(asked.jobId(), "quorum-verify", node, job -> undecided.put(quorum, how.run(quorum, job::advance)));
    }

    private void replace(Replacement asked) throws IOException {
        Node node = names.node(asked.nodeName());
        QuorumDevice quorum = idleQuorum(node);
        ImageWork.Step step;
        ChildStatus begun = findBegun(node, quorum, asked);
        if (begun != null) {
            step = job -> quorum.resumeReplacement(begun.name(), replacementProgress(job));
        } else {
            ChildStatus old = QuorumVerification.child(quorum, asked.child());
            var replacement = new ChildReplacement(
                    graph, node, quorum, nodes, drivers, objects, old, asked.target(), asked.force());
            step = job -> replacement.run(replacementProgress(job));
        }
        start(asked.jobId(), "quorum-replace", node, job -> nodes.switches().replaceChild(node, () -> step.run(job)));
    }

    /// Returns the new child if an earlier command has begun or completed the same replacement, and otherwise null.
    private @Nullable ChildStatus findBegun(Node node, QuorumDevice quorum, Replacement asked) throws BlockException {
        Options storage = ChildOptions.withoutTuning(ChildOptions.storage(QuorumTree.child(asked.target())));
        String target = QuorumEdge.beside(graph, node, drivers, storage).name();
        Predicate<String> isOld = name -> QuorumName.isSameChild(name, asked.child());
        List<ChildStatus> children = quorum.status();
        ChildStatus next = children.stream()
                .filter(it -> QuorumName.isSameChild(it.name(), target))
                .findFirst()
                .orElse(null);
        if (next == null || !ChildReplacement.isWorking(next)) {
            return null;
        } else if (next.replaces() != null) {
            return isOld.test(next.replaces()) ? next : null;
        } else if (isOld.test(next.name())) {
            // A child that is replaced in place is a member from the beginning.
            return next.state() == ChildStatus.State.OUTDATED && !asked.force() ? next : null;
        }
        boolean hasLeft = children.stream().map(ChildStatus::name).noneMatch(isOld);
        return hasLeft && quorum.hasReplaced(next.name(), isOld) ? next : null;
    }

    /// A user's cancellation removes the new child. A stop keeps it, so that the next start continues to fill it.
    private Progress replacementProgress(LiveJob job) {
        return (doneBytes, totalBytes) -> {
            try {
                job.advance(doneBytes, totalBytes);
            } catch (BlockException e) {
                throw jobs.isStopping()
                        ? new BlockException(Kind.GONE, "the server is stopping", e)
                        : new BlockException(Kind.IO, String.valueOf(e.getMessage()), e);
            }
        };
    }

    private QuorumDevice idleQuorum(Node node) throws QmpException {
        if (!(node.bare() instanceof QuorumDevice quorum)) {
            throw new QmpException("Node '%s' is not a quorum; quorum-status lists the quorums".formatted(node.name()));
        }
        nodes.requireFree(node);
        return quorum;
    }

    /// Starts a job that keeps its quorum open.
    private void start(String id, String type, Node node, ImageWork.Step step) throws QmpException {
        ImageWork.start(jobs, id, type, List.of(node), job -> {
            Gate use = graph.connect(
                    node,
                    EdgeReport.jobUser(id),
                    new Access(true, Access.Sharing.ANYBODY, Access.Changes.FILTERS).forJob());
            try {
                step.run(job);
            } catch (IOException e) {
                // The job table would reduce an I/O error to its `strerror` text, which names no child.
                throw new BlockException(Kind.INVALID, FileErrors.describe(e), e);
            } finally {
                graph.disconnect(use);
            }
        });
    }
}
