package dev.lockstep.control.node;

import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A node and its backing chain, down to the base image.
///
/// @param nodes the images and the filters above them
@SuppressWarnings("InvalidBlockTag")
public record ImageChain(List<Node> nodes) {
    /// Returns the current chain of a node, which is empty for null.
    public static ImageChain of(Graph graph, @Nullable Node top) {
        List<Node> found = new ArrayList<>();
        for (Node node = top; node != null; node = below(graph, node)) {
            found.add(node);
        }
        return new ImageChain(found);
    }

    /// Returns a node's backing image, or null.
    public static @Nullable Node below(Graph graph, Node node) {
        Gate edge = node.children().get(isImage(node) ? "backing" : "file");
        return edge == null ? null : graph.target(edge);
    }

    private static boolean isImage(Node node) {
        return node.bare() instanceof Layer
                || Formats.isFormat(node.driver())
                || node.children().containsKey("backing")
                || !node.children().containsKey("file")
                || node.driver().equals("raw")
                || node.driver().equals("snapshot-access");
    }

    /// Returns the chain without its filters.
    public List<Node> images() {
        return nodes.stream().filter(ImageChain::isImage).toList();
    }

    /// Returns the node itself if it is an image, or else the image below the filter.
    public Node imageAt(Node node) {
        return nodes.stream()
                .skip(nodes.indexOf(node))
                .filter(ImageChain::isImage)
                .findFirst()
                .orElse(node);
    }

    /// The nodes from one to another, both included.
    public List<Node> between(Node first, Node last) {
        return nodes.subList(nodes.indexOf(first), nodes.indexOf(last) + 1);
    }

    /// Returns the node with this name below the top.
    public Node named(String name) throws QmpException {
        return nodes.stream()
                .skip(1)
                .filter(node -> node.name().equals(name))
                .findFirst()
                .orElseThrow(() -> new QmpException("Node '%s' is not a backing image of '%s'"
                        .formatted(name, nodes.getFirst().name())));
    }

    /// Returns the image with this file name, either as it was opened or as its overlay may have
    /// recorded it.
    public Node ofFile(String file, NodeNames reported) throws QmpException {
        Node above = null;
        for (Node image : images()) {
            if (image.filename().equals(file)
                    || reported.of(image).equals(file)
                    || (above != null && leadsTo(above, file, image))) {
                return image;
            }
            above = image;
        }
        throw new QmpException("Can't find '%s' in the backing chain of '%s'"
                .formatted(file, nodes.getFirst().name()));
    }

    private static boolean leadsTo(Node from, String file, Node image) {
        try {
            return Files.isSameFile(Path.of(from.filename()).resolveSibling(file), Path.of(image.filename()));
        } catch (IOException | InvalidPathException _) {
            return false;
        }
    }
}
