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

/// The commands that report, verify, repair and change quorums.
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

    /// Arguments of `quorum-add`.
    record Addition(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            @Argument("The quorum.") String nodeName,

            @Argument("The path, URI or `json:` name of the new child. A missing file is created.")
            String target,

            @Argument("The threshold once the child is filled. By default, a majority stays one.") @Nullable
            Long threshold,

            @Argument(value = "Whether to overwrite a target that contains data.", otherwise = "false")
            boolean force) {}

    /// Arguments of `quorum-remove`.
    record Removal(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            @Argument("The quorum.") String nodeName,

            @Argument("The file name or URI of the child to remove.")
            String child,

            @Argument("The new threshold. By default, a majority stays one, but 2 of 3 become 1 of 2.") @Nullable
            Long threshold) {}

    /// Arguments of `quorum-resize`.
    record Growth(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            @Argument("The quorum.") String nodeName,

            @Argument("The new size in bytes, above any format or encryption.")
            long size) {}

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
                        this::replace),
                Command.action(
                        "quorum-add",
                        "Starts a job that copies a quorum's disk to a further child. If that addition was interrupted,"
                                + " the job completes it. QEMU has no such command.",
                        Addition.class,
                        this::add),
                Command.action(
                        "quorum-remove",
                        "Starts a job that removes a quorum's child, also for later starts. QEMU has no such command.",
                        Removal.class,
                        this::remove),
                Command.action(
                        "quorum-resize",
                        "Starts a job that grows a quorum's children and its disk, whose size `quorum-status` reports as"
                                + " `virtual-size`. QEMU has no such command.",
                        Growth.class,
                        this::resize));
    }

    private ArrayNode status() throws IOException {
        ArrayNode all = Json.array();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof QuorumDevice quorum) {
                ObjectNode entry = new QuorumReport(graph).quorum(node, quorum).put("name", name(node, quorum));
                entry.put(
                        "virtual-size",
                        DiskGrowth.layersOf(graph, node).getLast().device().size());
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
            step = job -> replacement.replace(replacementProgress(job));
        }
        changeChildren(asked.jobId(), "quorum-replace", node, step);
    }

    private void add(Addition asked) throws IOException {
        Node node = names.node(asked.nodeName());
        QuorumDevice quorum = idleQuorum(node);
        Integer wanted = threshold(asked.threshold());
        ChildStatus begun = findChild(node, quorum, asked.target());
        ChildStatus model = quorum.status().stream()
                .filter(ChildReplacement::isWorking)
                .findFirst()
                .orElseGet(quorum.status()::getFirst);
        var addition = new ChildReplacement(
                graph, node, quorum, nodes, drivers, objects, model, asked.target(), asked.force());
        changeChildren(asked.jobId(), "quorum-add", node, job -> {
            if (begun != null && !begun.isMember() && begun.replaces() == null) {
                quorum.resumeAddition(begun.name(), wanted, replacementProgress(job));
            } else {
                addition.add(wanted, replacementProgress(job));
            }
        });
    }

    private void remove(Removal asked) throws IOException {
        Node node = names.node(asked.nodeName());
        QuorumDevice quorum = idleQuorum(node);
        Integer wanted = threshold(asked.threshold());
        String child = QuorumVerification.child(quorum, asked.child()).name();
        changeChildren(asked.jobId(), "quorum-remove", node, _ -> quorum.detach(child, wanted));
    }

    /// The quorum rejects a value that is out of range.
    private static @Nullable Integer threshold(@Nullable Long given) {
        return given == null ? null : Integer.valueOf(Math.clamp(given, 0, Integer.MAX_VALUE));
    }

    private void changeChildren(String id, String type, Node node, ImageWork.Step step) throws QmpException {
        start(id, type, node, job -> nodes.switches().replaceChild(node, () -> step.run(job)));
    }

    private void resize(Growth asked) throws IOException {
        Node node = names.node(asked.nodeName());
        var growth = new DiskGrowth(graph, nodes, idleQuorum(node), DiskGrowth.layersOf(graph, node));
        growth.check(asked.size());
        start(asked.jobId(), "quorum-resize", node, job -> growth.run(asked.size(), job::advance));
    }

    /// Returns the child that has the storage of a path, URI or `json:` name, or null.
    private @Nullable ChildStatus findChild(Node node, QuorumDevice quorum, String image) throws BlockException {
        Options storage = ChildOptions.withoutTuning(ChildOptions.storage(QuorumTree.child(image)));
        String name = QuorumEdge.beside(graph, node, drivers, storage).name();
        return quorum.status().stream()
                .filter(it -> QuorumName.isSameChild(it.name(), name))
                .findFirst()
                .orElse(null);
    }

    /// Returns the new child if an earlier command has begun or completed the same replacement, and otherwise null.
    private @Nullable ChildStatus findBegun(Node node, QuorumDevice quorum, Replacement asked) throws BlockException {
        Predicate<String> isOld = name -> QuorumName.isSameChild(name, asked.child());
        List<ChildStatus> children = quorum.status();
        ChildStatus next = findChild(node, quorum, asked.target());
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
