package dev.lockstep.control;

import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.graph.Node;
import dev.lockstep.qmp.QmpException;
import org.jspecify.annotations.Nullable;

/// A reference to a dirty bitmap, possibly of another node. A plain name refers to the command's own node.
@TextFor("name")
record BitmapName(
        @Argument("The bitmap's node; by default that of the command.") @Nullable
        String node,

        @Argument("The bitmap.") String name) {
    /// The node that owns the bitmap.
    Node owner(Names names, Node own) throws QmpException {
        return node == null ? own : names.node(node, node);
    }

    /// Looks the bitmap up among a node's bitmaps.
    static DirtyBitmap of(DirtyBitmaps bitmaps, String name) throws QmpException {
        DirtyBitmap found = bitmaps.find(name);
        if (found == null) {
            throw new QmpException("Dirty bitmap '%s' not found".formatted(name));
        }
        return found;
    }
}
