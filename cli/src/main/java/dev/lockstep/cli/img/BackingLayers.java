package dev.lockstep.cli.img;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.image.OpenImage;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The layers of a backing chain, used to find the layer that owns an extent.
///
/// @param nodes from the top image down
record BackingLayers(List<Node> nodes) {

    /// The layer that owns an extent.
    ///
    /// @param index the layer, 0 for the top image
    /// @param present whether the extent is allocated there; otherwise no layer has it, and it reads as
    ///     zeroes
    /// @param end the offset up to which this holds
    record Owner(int index, boolean present, long end) {}

    static BackingLayers of(OpenImage image) {
        List<Node> nodes = new ArrayList<>();
        @Nullable Node next = image.image();
        while (next != null) {
            nodes.add(next);
            Gate below = next.children().get("backing");
            next = below == null ? null : node(image, below.device());
        }
        return new BackingLayers(List.copyOf(nodes));
    }

    /// The node of a device.
    static @Nullable Node node(OpenImage image, BlockDevice device) {
        return image.graph().nodes().stream()
                .filter(node -> node.device().equals(device))
                .findFirst()
                .orElse(null);
    }

    Node get(int index) {
        return nodes.get(index);
    }

    /// A raw image owns all of its bytes, including holes. No layer owns a range past the end of a
    /// short layer.
    Owner owner(Extent extent) {
        if (extent.depth() > 0) {
            // The lowest layer, such as a quorum, may report the depths of a chain inside it.
            int layer = Math.min(extent.depth(), nodes.size()) - 1;
            long size = nodes.get(layer).device().size();
            if (size > extent.offset()) {
                return new Owner(layer, true, Math.min(extent.end(), size));
            }
        }
        int index = 0;
        long end = extent.end();
        while (index + 1 < nodes.size() && nodes.get(index + 1).device().size() > extent.offset()) {
            index++;
            end = Math.min(end, nodes.get(index).device().size());
        }
        return new Owner(index, isRaw(index), end);
    }

    boolean isRaw(int index) {
        return Images.format(nodes.get(index)).equals("raw");
    }
}
