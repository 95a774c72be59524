package dev.lockstep.block.open;

import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.ServerState;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The storage below the formats and filters of a quorum's child.
///
/// @param name a file name or a URI, without credentials; empty for storage that has none before it is opened
public record ChildPlace(String name, boolean isLocal) {
    /// Returns the place of an open image.
    public static ChildPlace of(Graph graph, Node image) {
        Node node = storage(graph, image);
        return new ChildPlace(
                Urls.redact(node.filename().isEmpty() ? node.device().description() : node.filename()),
                QuorumEdge.LOCAL_DRIVERS.contains(node.driver()));
    }

    /// Returns the place of an image that is not open yet.
    ///
    /// @param graph has the nodes that the options refer to; null if those are not to be followed
    static ChildPlace of(@Nullable Graph graph, Edge.Target target) {
        return switch (target) {
            case Edge.Named(String name) -> {
                Node node = graph == null ? null : graph.node(name);
                yield graph == null || node == null ? new ChildPlace("", false) : of(graph, node);
            }
            case Edge.Described(Plan.OrReadOnly either) -> of(graph, new Edge.Described(either.writable()));
            case Edge.Described(Plan.Guessed guessed) ->
                of(graph, guessed.file().target());
            case Edge.Described(Plan.Known known) ->
                known.edges().stream()
                        .filter(Edge::isPrimary)
                        .findFirst()
                        .map(it -> of(graph, it.target()))
                        .orElseGet(() -> new ChildPlace(
                                Urls.redact(
                                        known.filename().isEmpty()
                                                ? known.opening().address()
                                                : known.filename()),
                                QuorumEdge.LOCAL_DRIVERS.contains(known.driver())));
        };
    }

    /// Returns the node below all formats and filters.
    static Node storage(Graph graph, Node node) {
        Gate edge = node.children().getOrDefault("file", node.children().get("image"));
        Node below = edge == null ? null : graph.target(edge);
        return below == null ? node : storage(graph, below);
    }

    /// Returns the file or block device, or null for other storage.
    public @Nullable Path file() {
        return isLocal && !name.startsWith("/dev/fdset/") ? Path.of(name) : null;
    }

    /// Whether the name leads to the same storage in a later process, which that of a passed descriptor does not.
    boolean isLasting() {
        return isLocal
                ? !name.matches("/(dev/fd|dev/fdset|proc/[^/]+/fd)/.*")
                : name.matches("(?i)(nbds?|gluster|rbd|https?)[:+].*") && !name.contains("socket=/dev/fd/");
    }

    /// Keeps a later start from finding a server's state file under this name, because the disk has been erased.
    public void forgetServerState() throws IOException {
        if (isLasting()) {
            String place = isLocal ? Path.of(name).toAbsolutePath().normalize().toString() : name;
            HostStates.usual().forget(List.of(ServerState.keyOf(place)));
        }
    }
}
