package dev.lockstep.control.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.control.bitmap.BitmapActions;
import dev.lockstep.control.lookup.NodeNames;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.qmp.Json;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Builds the reply of `query-named-block-nodes`. It does almost no I/O, so that a hung disk does
/// not block the query.
///
/// @param options returns a node's options; empty for an implicit node
/// @param saved the copy-before-write filter above each disk that has one
@SuppressWarnings("InvalidBlockTag")
public record NodeReport(
        Graph graph, Function<Node, Options> options, Map<Node, CopyBeforeWrite> saved, NodeNames names) {
    /// The heap that the description of one image takes until the reply is sent.
    static final int IMAGE_BYTES = 3 << 10;

    static NodeReport of(Graph graph, Function<Node, Options> options) {
        Map<Node, CopyBeforeWrite> saved = new HashMap<>();
        for (EdgeReport edge : graph.edges()) {
            if (edge.role().equals("file")
                    && edge.parent() != null
                    && edge.parent().bare() instanceof CopyBeforeWrite filter) {
                saved.put(edge.target(), filter);
            }
        }
        return new NodeReport(graph, options, saved, new NodeNames(graph, options, false));
    }

    /// Describes one node.
    ///
    /// @param flat whether to omit its backing images
    public ObjectNode json(Node node, boolean flat) throws BlockException {
        ObjectNode json = Json.object().put("node-name", node.name()).put("drv", node.driver());
        json.put("file", filename(node));
        json.put("ro", node.device().capabilities().readOnly());
        json.put("encrypted", node.driver().equals("luks") || option(node, "encrypt") != null);
        json.put("detect_zeroes", text(node, "detect-zeroes", "off"));
        json.putObject("cache")
                .put("writeback", true)
                .put("direct", isOn(node, "cache.direct"))
                .put("no-flush", isOn(node, "cache.no-flush"));
        // Throttling is a separate node.
        for (String limit : List.of("bps", "bps_rd", "bps_wr", "iops", "iops_rd", "iops_wr")) {
            json.put(limit, 0);
        }
        ObjectNode image = image(node);
        if (image.has("backing-filename")) {
            json.set("backing_file", image.get("backing-filename"));
        }
        json.put("write_threshold", node.writes().threshold());
        ArrayNode bitmaps = bitmaps(node);
        if (!bitmaps.isEmpty()) {
            json.set("dirty-bitmaps", bitmaps);
        }
        json.put("backing_file_depth", flat ? 0 : addBelow(image, node));
        json.set("image", image);
        return json;
    }

    /// Returns the node's own bitmaps and those of a copy-before-write filter. The disk reports
    /// what remains to be copied; the filter reports what is readable and what has changed.
    private ArrayNode bitmaps(Node node) throws BlockException {
        ArrayNode all = Json.array();
        CopyBeforeWrite above = saved.get(node);
        if (above != null) {
            BitmapActions.addNameless(all, above.leftBytes(), above.clusterBytes(), false);
        }
        if (node.bare() instanceof CopyBeforeWrite filter) {
            BitmapActions.addNameless(all, filter.size(), filter.clusterBytes(), false);
            BitmapActions.addNameless(all, filter.changedBytes(), filter.clusterBytes(), false);
        }
        BitmapActions.add(all, node.bitmaps());
        return all;
    }

    /// Adds the backing images, each nested in its overlay.
    ///
    /// @return their number
    private int addBelow(ObjectNode image, Node above) throws BlockException {
        int depth = 0;
        ObjectNode upper = image;
        for (Node below = NodeNames.below(graph, above); below != null; below = NodeNames.below(graph, below)) {
            ObjectNode lower = image(below);
            upper.set("backing-image", lower);
            upper = lower;
            depth++;
        }
        return depth;
    }

    private ObjectNode image(Node of) throws BlockException {
        ObjectNode image = Json.object()
                .put("filename", filename(of))
                .put("format", of.driver())
                .put("virtual-size", of.device().size());
        long allocated = allocatedBytes(of);
        if (allocated >= 0) {
            image.put("actual-size", allocated);
        }
        Node holder = holder(of);
        if (holder.bare() instanceof Qcow2Device disk) {
            QcowFacts.of(disk).addTo(image, of.driver(), recorded -> recorded);
        } else if (holder.bare() instanceof FileDevice) {
            image.put("dirty-flag", false);
        }
        Node backing = child(of, "backing");
        if (backing != null) {
            image.put("backing-filename", filename(backing));
            image.put("full-backing-filename", filename(backing));
        }
        return image;
    }

    /// Returns the node that knows the image's clusters: the node itself, or the one below a filter
    /// or raw node.
    private Node holder(Node of) {
        Node file = of.bare() instanceof Qcow2Device ? null : child(of, "file");
        return file == null ? of : holder(file);
    }

    /// Returns the space that a node's file takes in bytes, or -1 if that is unknown.
    public long allocatedBytes(Node of) {
        BlockDevice device = of.bare();
        if (device instanceof FileDevice file) {
            return file.allocatedBytes();
        }
        Node file = child(of, "file");
        return file != null ? allocatedBytes(file) : isNothing(of) ? 0 : -1;
    }

    private static boolean isNothing(Node of) {
        return of.driver().startsWith("null-");
    }

    private String filename(Node of) {
        return names.of(of);
    }

    private @Nullable Node child(Node of, String role) {
        Gate edge = of.children().get(role);
        return edge == null ? null : graph.target(edge);
    }

    private @Nullable Option option(Node node, String key) {
        return options.apply(node).find(key);
    }

    private boolean isOn(Node node, String key) {
        return option(node, key) instanceof Option.Bool bool
                ? bool.value()
                : text(node, key, "off").equals("on");
    }

    /// Returns a string option of a node, or a default.
    public String text(Node node, String key, String otherwise) {
        return option(node, key) instanceof Option.Text(String value) ? value : otherwise;
    }
}
