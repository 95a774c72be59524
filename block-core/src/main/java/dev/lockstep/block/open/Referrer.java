package dev.lockstep.block.open;

import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import java.io.File;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// An image that names other files, as the [NamePolicy] sees it.
///
/// @param places the absolute path or the address of its file; a quorum has one for each child
/// @param token the random text by which a copy of a qcow2 overlay is recognised; empty if it has none
public record Referrer(List<String> places, String token) {
    /// The type of the qcow2 header extension with the token.
    private static final int TOKEN = 0x4c53544b;

    /// Describes an open image.
    public static Referrer of(Graph graph, Node image) {
        return of(graph, image, image.bare() instanceof Qcow2Device qcow2 ? qcow2.header() : null);
    }

    /// Describes the image that is stored at or below a node.
    ///
    /// @param header its header, if it is a qcow2 image
    public static Referrer of(Graph graph, @Nullable Node node, @Nullable Header header) {
        List<UnknownExtension> extensions = header == null ? List.of() : header.unknownExtensions();
        String token = extensions.stream()
                .filter(it -> it.type() == TOKEN)
                .map(it -> StandardCharsets.UTF_8.decode(it.data()).toString())
                .findFirst()
                .orElse("");
        return new Referrer(storage(graph, node).map(Referrer::place).toList(), token);
    }

    /// Returns the leaves that hold an image's own file, without its backing images and data files.
    public static Stream<Node> storage(Graph graph, @Nullable Node node) {
        if (node == null || node.children().isEmpty()) {
            return Stream.ofNullable(node);
        }
        return node.children().entrySet().stream()
                .filter(child -> isStorageRole(child.getKey()))
                .flatMap(child -> storage(graph, graph.target(child.getValue())));
    }

    /// Whether the child in a role holds the bytes of its parent's file.
    public static boolean isStorageRole(String role) {
        return List.of("file", "image", "test").contains(role) || role.startsWith("children");
    }

    private static String place(Node leaf) {
        if (List.of("file", "host_device").contains(leaf.driver())) {
            return new File(leaf.filename()).getAbsolutePath();
        }
        return Urls.isUrl(leaf.filename()) ? leaf.filename() : leaf.bare().description();
    }

    /// Returns the header extension that stores the token.
    public UnknownExtension extension() {
        return new UnknownExtension(TOKEN, ByteBuffer.wrap(token.getBytes(StandardCharsets.UTF_8)));
    }
}
