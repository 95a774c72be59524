package dev.lockstep.control.bitmap;

import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.TextFor;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.QmpException;
import org.jspecify.annotations.Nullable;

/// A reference to a dirty bitmap, possibly of another node. A plain name refers to the command's own node.
@SuppressWarnings("InvalidBlockTag")
@TextFor("name")
public record BitmapName(@Nullable String node, String name) {

    /// The node that owns the bitmap.
    public Node owner(Names names, Node own) throws QmpException {
        return node == null ? own : names.node(node, node);
    }

    /// Looks the bitmap up among a node's bitmaps.
    public static DirtyBitmap of(DirtyBitmaps bitmaps, String name) throws QmpException {
        DirtyBitmap found = bitmaps.find(name);
        if (found == null) {
            throw new QmpException("Dirty bitmap '%s' not found".formatted(name));
        }
        return found;
    }
}
