package dev.lockstep.control.bitmap;

import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.TextFor;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.QmpException;
import org.jspecify.annotations.Nullable;

/// A source of `block-dirty-bitmap-merge`. The name alone is enough for a bitmap of the same node.
@TextFor("name")
record MergedBitmap(
        @Argument("The node that has the bitmap. Default: the target's node.") @Nullable
        String node,

        @Argument("The bitmap.") String name,

        @Argument(
                "Where the bitmap's node begins within the target's node, in bytes, as for one of the disks of a pair. Without it, both must have the same size.")
        @Nullable
        Long offset) {
    Node owner(Names names, Node own) throws QmpException {
        return new BitmapName(node, name).owner(names, own);
    }
}
