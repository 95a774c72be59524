package dev.lockstep.control.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumEdge;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.QuorumTree;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Derives the options of a quorum's new child: the formats, filters and settings of the old child, on new storage.
@SuppressWarnings("InvalidBlockTag")
public record ChildOptions(Graph graph, NodeCommands nodes) {
    /// The drivers besides the formats that need nothing but their `file`.
    private static final Set<String> LAYERS = Set.of("raw", "compress", "copy-on-read", "preallocate", "throttle");

    /// These drivers imitate faulty storage, and are replaced with it.
    private static final Set<String> FAULTS = Set.of("blkdebug", "delay");

    /// The options that belong to one node or image.
    private static final Set<String> OWN = Set.of(
            "node-name", "read-only", "force-share", "backing", "data-file", "extents", "load-snapshot", "bottom");

    /// The options of a file or an NBD export that give its place.
    private static final Set<String> ADDRESS =
            Set.of("filename", "uri", "server", "host", "port", "path", "export", "tls-hostname", "x-tls-key");

    /// Whether a name states the driver above its storage, so that nothing is taken from the old child.
    static boolean isComplete(String target) throws BlockException {
        Options _ = QuorumTree.child(target);
        Options given = ImageText.parse(target);
        return given.find("driver") != null && given.find("file") != null;
    }

    /// Returns the options with which `target` takes the place of a child.
    ///
    /// @param open the child's node; null if it is missing
    Options of(QuorumEdge old, @Nullable Node open, String target) throws BlockException {
        Options given = QuorumTree.child(target);
        return isComplete(target)
                ? given
                : moved(old.options(), open, storage(given), QuorumName.isSameChild(old.name(), target));
    }

    /// Returns the options of a described or open image, on other storage.
    public Options moved(@Nullable Option described, @Nullable Node open, Options storage, boolean isInPlace)
            throws BlockException {
        Node node = open == null && described instanceof Option.Text(String name) ? graph.node(name) : open;
        Options old = described instanceof Options tree ? tree : node == null ? Options.EMPTY : nodes.described(node);
        if (node != null && driver(old).isEmpty()) {
            old = old.with("driver", node.driver());
        }
        String driver = driver(old);
        String role = old.find("image") == null ? "file" : "image";
        Node below = child(graph, node, role);
        if (node != null && node.driver().equals("probed")) {
            return moved(described, below, storage, isInPlace);
        } else if (FAULTS.contains(driver)) {
            return moved(old.find(role), below, storage, isInPlace);
        }
        Map<String, Option> kept = new LinkedHashMap<>(old.values());
        kept.keySet().removeAll(OWN);
        boolean hasFile = below != null || old.find("file") != null;
        if (Formats.isFormat(driver) || (LAYERS.contains(driver) && hasFile)) {
            kept.remove("filename");
            kept.put("file", hasFile ? moved(old.find("file"), below, storage, isInPlace) : storage);
            return new Options(kept);
        }
        if (driver.isEmpty() || hasFile || old.find("children") != null || old.find("test") != null) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "the old child %s. Give the new child as a json: name with `driver` and `file`"
                            .formatted(driver.isEmpty() ? "has an unknown format" : "uses the driver " + driver));
        }
        if (isInPlace && !QuorumEdge.LOCAL_DRIVERS.contains(driver(storage))) {
            return new Options(kept);
        }
        boolean isSameKind = QuorumEdge.LOCAL_DRIVERS.contains(driver)
                ? QuorumEdge.LOCAL_DRIVERS.contains(driver(storage))
                : driver.equals("nbd") && driver(storage).equals("nbd");
        kept.keySet().removeIf(key -> isSameKind ? ADDRESS.contains(key) : !NodeNames.COMMON.contains(key));
        if (storage.find("uri") != null) {
            kept.remove("tls-creds");
        }
        kept.putAll(storage.values());
        return new Options(kept);
    }

    /// Removes the filters, and the options that are valid only with settings that the quorum passes down.
    public static Options withoutTuning(Options image) {
        if (!(image.find("file") instanceof Options file)) {
            return image.without("aio").without("detect-zeroes");
        }
        return Drivers.isFilter(driver(image))
                ? withoutTuning(file)
                : image.without("detect-zeroes").with("file", withoutTuning(file));
    }

    /// Returns the options of the file, device or export below all formats and filters.
    public static Options storage(Options image) {
        return image.find("file") instanceof Options file ? storage(file) : image;
    }

    /// Returns the driver's name, which is empty if the format is to be probed.
    public static String driver(Options node) {
        return node.find("driver") instanceof Option.Text(String name) ? name : "";
    }

    public static @Nullable Node child(Graph graph, @Nullable Node parent, String role) {
        Gate edge = parent == null ? null : parent.children().get(role);
        return edge == null ? null : graph.target(edge);
    }
}
