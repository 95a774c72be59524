package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;

/// The target of a copy-before-write filter, if it is an overlay of the disk. Its users read the disk past the filter,
/// and must not see later writes there. For any other target, the methods have no effect. Thread-safe.
@SuppressWarnings("InvalidBlockTag")
public final class FleecingImage {
    private final Graph graph;
    private final Gate writing;

    /// The names of the target's images whose backing image changes with the disk. A reopen replaces their nodes.
    private final List<String> overlays;

    /// @param writing the filter's edge to its target
    public FleecingImage(Graph graph, Node disk, Node target, Gate writing) {
        this.graph = graph;
        this.writing = writing;
        Set<Node> written = graph.uses().bypass().writtenBy(disk);
        overlays = graph.edges().stream()
                .filter(edge -> edge.role().equals("backing")
                        && graph.below(edge.target()).stream().anyMatch(written::contains))
                .flatMap(edge -> Stream.ofNullable(edge.parent()))
                .filter(image -> graph.isAbove(target, image) && !graph.isAbove(disk, image))
                .map(Node::name)
                .toList();
    }

    /// Whether the target reads the disk as a backing image.
    public boolean isOverlay() {
        return !overlays.isEmpty();
    }

    /// Waits for the requests that the image's users have in flight.
    public void awaitUsers() {
        users().forEach(use -> awaitRequests(use.gate()));
    }

    /// Whether the image has a user besides the filter and overlays of its own, such as an export.
    public boolean isUsed() {
        return users().anyMatch(use -> !use.role().equals("backing"));
    }

    /// Fails the image's reads of the disk from now on, and waits for those in flight. Call it before a write whose
    /// old data is not preserved.
    public void invalidate() {
        images().forEach(image -> Stream.ofNullable(image.children().get("backing"))
                .forEach(edge -> {
                    edge.setLastingFailure(new BlockException(
                            BlockException.Kind.IO,
                            "cannot read node '%s': its backup has failed or ended. Start another backup"
                                    .formatted(image.name())));
                    awaitRequests(edge);
                }));
    }

    /// Undoes [#invalidate], for a new backup to the same image.
    public void revalidate() {
        images().flatMap(image -> Stream.ofNullable(image.children().get("backing")))
                .forEach(edge -> edge.setLastingFailure(null));
    }

    private Stream<Node> images() {
        return overlays.stream().flatMap(name -> Stream.ofNullable(graph.node(name)));
    }

    private Stream<EdgeInfo> users() {
        return images().flatMap(image -> graph.uses().of(image).stream())
                .filter(use -> !use.gate().equals(writing));
    }

    private static void awaitRequests(Gate edge) {
        if (edge.inFlight() > 0) {
            edge.drain();
            edge.open();
        }
    }
}
