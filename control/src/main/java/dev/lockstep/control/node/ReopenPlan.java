package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.replication.CheckpointUsers;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.qmp.QmpException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// A `blockdev-reopen` request, validated by QEMU's rules: a node may get other children by name,
/// but keeps its inline children, and no node changes its file.
final class ReopenPlan {
    /// The options that identify a file or server, and cannot change.
    private static final Set<String> FIXED =
            Set.of("filename", "aio", "locking", "force-share", "server", "export", "uri");

    /// The drivers for which only the common options can change.
    private static final Set<String> FIXED_DRIVERS = Set.of("blkdebug", "null-aio", "null-co", "repagent");

    private static final Set<String> NOT_REOPENED = Set.of("blkverify", "quorum", "replication");

    private static final Set<String> CHILDREN =
            Set.of("file", "backing", "image", "raw", "test", "target", "data-file");

    private final Names names;
    private final Graph graph;
    private final Function<Node, Options> described;
    private final Set<String> drivers;
    private final JobCommands jobs;
    private final List<Step> steps = new ArrayList<>();
    private final Set<Node> kept = new HashSet<>();

    /// The reopening of one node.
    ///
    /// @param wanted its new options
    /// @param named the nodes that those refer to
    record Step(Node node, Options wanted, Set<Node> named) {}

    /// @param described returns a node's original options; empty if they are unknown
    ReopenPlan(Names names, Function<Node, Options> described, Set<String> drivers, JobCommands jobs) {
        this.jobs = jobs;
        this.described = described;
        this.names = names;
        this.graph = names.graph();
        this.drivers = drivers;
    }

    void add(Node node, Options before, Options asked) throws QmpException {
        if (NOT_REOPENED.contains(node.driver())) {
            throw new QmpException("Block format '%s' used by node '%s' does not support reopening files"
                    .formatted(node.driver(), node.name()));
        }
        if ("on".equals(text(asked.find("read-only"))) && isStreamedTo(node)) {
            throw new QmpException("Read-only block node '%s' cannot support read-write users".formatted(node.name()));
        }
        Set<Node> named = new HashSet<>();
        Options wanted = checked(node, before, asked, "", named);
        steps.add(new Step(node, wanted, named));
    }

    /// Returns whether a stream job writes to a node through a copy-on-read filter. The edge
    /// permissions do not show that.
    private boolean isStreamedTo(Node node) {
        return graph.edges().stream()
                .filter(edge -> edge.target().equals(node))
                .map(EdgeReport::parent)
                .anyMatch(
                        above -> above != null && above.driver().equals("copy-on-read") && jobs.haveBoth(above, node));
    }

    Node[] nodes() {
        return steps.stream().map(Step::node).toArray(Node[]::new);
    }

    /// Returns the nodes that stay open because the new options refer to them.
    Set<Node> kept() {
        return kept;
    }

    /// Returns the steps with children before their parents.
    List<Step> steps() throws QmpException {
        List<Step> left = new ArrayList<>(steps);
        List<Step> ordered = new ArrayList<>();
        while (!left.isEmpty()) {
            Step next = left.stream()
                    .filter(step ->
                            left.stream().noneMatch(other -> step.named().contains(other.node())))
                    .findFirst()
                    .orElseThrow(() ->
                            new QmpException("The nodes would create a cycle: each would be a child of the other"));
            left.remove(next);
            ordered.add(next);
        }
        return ordered;
    }

    /// Keeps referenced nodes open that would otherwise close while they briefly have no user.
    void keepNamed(Change change) throws BlockException {
        for (Step step : steps) {
            for (Node node : step.named()) {
                if (graph.isLeftToUsers(node) && kept.add(node)) {
                    change.keep(node);
                }
            }
        }
    }

    private Options checked(Node node, Options before, Options asked, String path, Set<Node> named)
            throws QmpException {
        checkChildren(node, asked);
        checkDriver(node, asked);
        Set<String> fixed = new TreeSet<>(FIXED);
        if (FIXED_DRIVERS.contains(node.driver())) {
            fixed.addAll(before.values().keySet());
            fixed.addAll(asked.values().keySet());
            fixed.removeAll(NodeNames.COMMON);
            fixed.removeAll(node.children().keySet());
            fixed.remove("driver");
        }
        for (String key : fixed) {
            checkFixed(path + key, key, before.find(key), asked.find(key));
        }
        boolean hasBacking = node.children().containsKey("backing")
                || (node.bare() instanceof Qcow2Device image && image.header().backingFile() != null);
        if (hasBacking && asked.find("backing") == null) {
            throw new QmpException("backing is missing for '%s'".formatted(node.name()));
        }
        Options wanted = asked.with("node-name", node.name());
        for (Map.Entry<String, Option> each : asked.values().entrySet()) {
            String role = each.getKey();
            if (CHILDREN.contains(role)) {
                Option value = each.getValue() instanceof Option.Text(String name)
                        ? new Option.Text(names.nodeNameOf(name))
                        : each.getValue();
                wanted = wanted.with(role, child(node, value, path, role, named));
            }
        }
        return wanted;
    }

    /// Fails if the options define an inline child that the node does not have.
    private static void checkChildren(Node node, Options asked) throws QmpException {
        for (String role : CHILDREN) {
            if (asked.find(role) instanceof Options child && !node.children().containsKey(role)) {
                throw notChanged(role, child);
            }
        }
    }

    private static QmpException notChanged(String role, Options child) {
        return new QmpException("Cannot change the option '%s'".formatted(HashOrder.first(role, child)));
    }

    private void checkDriver(Node node, Options asked) throws QmpException {
        String driver = text(asked.find("driver"));
        if (driver != null && !drivers.contains(driver)) {
            throw new QmpException("Parameter 'driver' does not accept value '%s'".formatted(driver));
        }
        if (driver != null && !driver.equals(node.driver())) {
            throw new QmpException("Cannot change the option 'driver'");
        }
        String name = text(asked.find("node-name"));
        if (name != null && !name.equals(node.name())) {
            throw new QmpException("Cannot change the option 'node-name'");
        }
    }

    private void checkFixed(String path, String key, @Nullable Option before, @Nullable Option asked)
            throws QmpException {
        if (asked instanceof Option.Nothing) {
            throw new QmpException(
                    "Invalid parameter type for 'options[%d].%s', expected: string".formatted(steps.size(), path));
        }
        if (asked == null && before != null) {
            throw new QmpException("Option '%s' cannot be reset to its default value".formatted(key));
        }
        if (asked != null
                && !(text(asked) == null
                        ? asked.equals(before)
                        : String.valueOf(text(asked)).equals(text(before)))) {
            throw new QmpException("Cannot change the option '%s'".formatted(key));
        }
    }

    private Option child(Node node, Option asked, String path, String role, Set<Node> named) throws QmpException {
        Gate edge = node.children().get(role);
        Node present = edge == null ? null : graph.target(edge);
        if (present != null && !(asked instanceof Options) && !asked.equals(new Option.Text(present.name()))) {
            checkReplaceable(node, role, present);
        }
        return switch (asked) {
            case Options description
            when present != null && graph.isLeftToUsers(present) ->
                checked(present, opened(present), description, path + role + ".", named);
            case Options description -> throw notChanged(role, description);
            case Option.Text(String name) -> {
                if (FIXED_DRIVERS.contains(node.driver())
                        && !(present != null && present.name().equals(name))) {
                    throw new QmpException("Cannot change the option '%s'".formatted(role));
                }
                Node target = names.node(null, name);
                if (graph.isAbove(target, node)) {
                    throw new QmpException("Making '%s' a %s child of '%s' would create a cycle"
                            .formatted(target.name(), role, node.name()));
                }
                named.add(target);
                yield asked;
            }
            case Option.Nothing _ when role.equals("backing") -> asked;
            default ->
                throw new QmpException(
                        "Invalid parameter type for '%s%s', expected: BlockdevRef".formatted(path, role));
        };
    }

    private void checkReplaceable(Node node, String role, Node child) throws QmpException {
        if (jobs.haveBoth(node, child)) {
            throw new QmpException(
                    "Cannot change frozen '%s' link from '%s' to '%s'".formatted(role, node.name(), child.name()));
        }
        if (Names.isImplicitJobFilter(child)) {
            throw new QmpException("Cannot replace implicit %s child of %s".formatted(role, node.name()));
        }
        try {
            CheckpointUsers.requireNoBuffer(graph, node);
        } catch (BlockException e) {
            throw new QmpException("Cannot change the option '%s': %s".formatted(role, e.getMessage()));
        }
    }

    /// Returns a node's original options, at least those that cannot change.
    private Options opened(Node node) {
        Options known = described.apply(node);
        return known.isEmpty() && node.children().isEmpty() ? known.with("filename", node.filename()) : known;
    }

    /// Returns a scalar option as text, or null for any other value.
    private static @Nullable String text(@Nullable Option value) {
        return switch (value) {
            case Option.Text(String text) -> text;
            case Option.Whole(long number) -> Long.toString(number);
            case Option.Bool bool -> bool.value() ? "on" : "off";
            case null, default -> null;
        };
    }
}
