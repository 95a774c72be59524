package dev.lockstep.control.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.qmp.QmpException;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Reopens a failed child that a quorum refers to by its node name, together with the nodes down to its storage.
record ChildReopener(Graph graph, NodeCommands nodes) implements QuorumEdge.Reopener {
    /// The drivers whose data outlives their node.
    private static final Set<String> STORAGE = Set.of("file", "host_device", "nbd", "gluster", "rbd");

    /// The drivers other than formats that lose no state when they are closed.
    private static final Set<String> FILTERS = Set.of("raw", "throttle", "copy-on-read", "compress", "preallocate");

    @Override
    public void reopen(Node node, @Nullable BlockException failure) throws BlockException {
        if (!isReopenable(node)) {
            if (failure == null) {
                return;
            }
            String obstacle = graph.users(node).size() > 1
                    ? "it has another user"
                    : "it includes a filter with a state, a passed descriptor, or a node with another user";
            throw new BlockException(
                    BlockException.Kind.UNSUPPORTED,
                    "%s. Node '%s' cannot be opened again, because %s"
                            .formatted(failure.getMessage(), node.name(), obstacle));
        }
        Options options;
        try {
            options = nodes.present(node);
        } catch (QmpException e) {
            throw new BlockException(BlockException.Kind.INVALID, e.description(), e);
        }
        graph.renew(node, () -> {
            // The format is closed by now, so it cannot write its cached tables to storage that was exchanged.
            Node file = options.find("file") instanceof Option.Text(String name) ? graph.node(name) : null;
            if (file != null) {
                reopen(file, failure);
            }
            return nodes.open(options);
        });
    }

    /// A node stays open if it has another user, or if closing it would lose its state or its descriptor.
    private boolean isReopenable(Node node) {
        return graph.users(node).size() <= 1 && isReopenable(nodes.described(node));
    }

    private boolean isReopenable(Options options) {
        String driver = options.find("driver") instanceof Option.Text(String name) ? name : "";
        if (STORAGE.contains(driver)) {
            return !new Option.Text("fd").equals(options.find("server.type"))
                    && !(options.find("filename") instanceof Option.Text(String name) && name.startsWith("/dev/fd"));
        }
        return (FILTERS.contains(driver) || Formats.isFormat(driver))
                && switch (options.find("file")) {
                    case Options file -> isReopenable(file);
                    case Option.Text(String name) -> {
                        Node file = graph.node(name);
                        yield file != null && isReopenable(file);
                    }
                    case null, default -> false;
                };
    }
}
