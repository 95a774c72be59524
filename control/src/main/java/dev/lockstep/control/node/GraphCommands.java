package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;

/// The commands that query the graph and change a quorum's children.
@SuppressWarnings("InvalidBlockTag")
public final class GraphCommands {
    private final Names names;
    private final Graph graph;
    private final NodeCommands nodes;
    private final Runnable onChildChange;

    /// Arguments of `x-blockdev-change`.
    record ChildChange(
            String parent,
            @Nullable String child,
            @Nullable String node,

            @Argument(value = TargetConsent.DECRYPT, otherwise = "false")
            boolean decrypt) {}

    /// Arguments of `query-named-block-nodes`.
    record NodesQuery(@Argument(otherwise = "false") boolean flat) {}

    public GraphCommands(Names names, NodeCommands nodes, Runnable onChildChange) {
        this.onChildChange = onChildChange;
        this.names = names;
        this.graph = names.graph();
        this.nodes = nodes;
    }

    public List<Command<?>> commands() {
        return List.of(
                new Command<>("query-named-block-nodes", NodesQuery.class, query -> nodes(query.flat())),
                Command.query("x-debug-query-block-graph", _ -> GraphReport.of(graph)),
                Command.action("x-blockdev-change", ChildChange.class, this::changeChild));
    }

    private ArrayNode nodes(boolean flat) throws BlockException {
        long images = 0;
        for (Node node : graph.nodes()) {
            for (Node image = node; image != null; image = flat ? null : NodeNames.below(graph, image)) {
                images++;
            }
        }
        HeapSpace.require(images * NodeReport.IMAGE_BYTES, "the reply", flat ? "Close nodes" : "Pass flat=true");
        ArrayNode all = Json.array();
        NodeReport report = nodes.report();
        // The newest first, as with QEMU.
        for (Node node : graph.nodes().reversed()) {
            all.add(report.json(node, flat));
        }
        return all;
    }

    private void changeChild(ChildChange asked) throws QmpException, BlockException {
        Node parent = names.node(asked.parent(), asked.parent());
        if ((asked.child() == null) == (asked.node() == null)) {
            throw new QmpException(
                    asked.child() == null
                            ? "Either child or node must be specified"
                            : "The parameters child and node are in conflict");
        }
        if (!(parent.bare() instanceof QuorumDevice quorum)) {
            // The primary of a pair reports the driver that QEMU's COLO set-up has in its place.
            String reason = parent.driver().equals("quorum")
                    ? "the pair manages its children; use colo-resync or x-colo-lost-heartbeat"
                    : "only a quorum does";
            throw new QmpException(
                    "The node %s does not support adding or removing a child: %s".formatted(parent.name(), reason));
        }
        if (asked.node() != null) {
            add(parent, quorum, names.node(names.nodeNameOf(asked.node())), asked.decrypt());
        } else if (asked.child() != null) {
            remove(parent, quorum, asked.child());
        }
        onChildChange.run();
    }

    private void add(Node parent, QuorumDevice quorum, Node node, boolean decrypt) throws BlockException {
        String user = "node '%s'".formatted(parent.name());
        Gate edge = graph.connect(node, user, new Access(false, Access.Sharing.USERS_ALONE));
        boolean added = false;
        try (Change change = graph.change(Drain.TIMEOUT, parent)) {
            if (!decrypt) {
                EncryptionRule.check(parent, node, EncryptionRule.DECRYPT_ARGUMENT);
            }
            QuorumEdge source = QuorumEdge.connected(graph, parent, edge);
            change.addChild(parent, source.role(), edge);
            quorum.add(source);
            change.refresh(parent);
            change.commit();
            added = true;
        } finally {
            if (!added) {
                graph.disconnect(edge);
            }
        }
    }

    private void remove(Node parent, QuorumDevice quorum, String child) throws QmpException, BlockException {
        // A missing child has only its source, and one that a program has added has only its edge.
        Gate edge = parent.children().get(child);
        Optional<QuorumEdge> source = QuorumEdge.of(quorum).stream()
                .filter(it -> it.role().equals(child))
                .findFirst();
        String name = source.map(it -> quorum.children().get(quorum.sources().indexOf(it)))
                .or(() -> quorum.children().stream()
                        .filter(it -> it.gate().equals(edge))
                        .findFirst())
                .orElseThrow(
                        () -> new QmpException("Node '%s' does not have child '%s'".formatted(parent.name(), child)))
                .node();
        quorum.prepareRemoval(name);
        try (Change change = graph.change(Drain.TIMEOUT, parent)) {
            if (parent.children().containsKey(child)) {
                Gate _ = change.removeChild(parent, child);
            }
            quorum.removeChild(name);
            change.refresh(parent);
            change.commit();
        }
        if (source.isPresent()) {
            boolean _ = source.get().close();
        } else if (edge != null) {
            graph.disconnect(edge);
        }
    }
}
