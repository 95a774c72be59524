package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The limit on the length of a backing chain, which applies both when a chain is opened and when
/// it grows.
///
/// Opening and reading recurse through the chain and use up to 3 KiB of stack per image. The
/// default fits the JVM's default stack of 1 MiB; the launcher raises both.
@SuppressWarnings("InvalidBlockTag")
public final class ChainLimit {
    private static final String PROPERTY = "lockstep.chainLimit";

    /// The most images in a chain, including the top and the base.
    public static final int IMAGES_MAX = Integer.getInteger(PROPERTY, 256);

    private ChainLimit() {}

    /// Fails if a chain of `images` images is too long.
    public static void check(int images) throws BlockException {
        if (images > IMAGES_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    ("a backing chain is limited to %d images; shorten it with commit, stream or rebase on a lower"
                                    + " image, or raise the limit with the Java options -D%s=%d -Xss%dm"
                                    + " (LOCKSTEP_JAVA_OPTS)")
                            .formatted(IMAGES_MAX, PROPERTY, 2 * IMAGES_MAX, Math.ceilDiv(IMAGES_MAX, 64)));
        }
    }

    /// Fails if no further image may be put on top of `backing`.
    public static void checkAbove(Graph graph, Node backing) throws BlockException {
        int images = 2;
        for (Node node = backing; node != null; ) {
            Gate next = node.children().get("backing");
            images += next == null ? 0 : 1;
            next = next == null ? node.children().get("file") : next;
            node = next == null ? null : graph.target(next);
        }
        check(images);
    }

    /// Fails if a further filter or format on top of `child` would take more stack than the longest chain.
    static void checkDepthAbove(Graph graph, Node child) throws BlockException {
        int depth = 0;
        for (Set<Node> level = Set.of(child); !level.isEmpty(); ) {
            if (++depth == 2 * IMAGES_MAX) {
                throw new BlockException(
                        Kind.INVALID,
                        "cannot add a node above '%s': at most %d can be stacked".formatted(child.name(), depth));
            }
            level = level.stream()
                    .flatMap(node -> node.children().values().stream())
                    .flatMap(edge -> Stream.ofNullable(graph.target(edge)))
                    .collect(Collectors.toSet());
        }
    }
}
