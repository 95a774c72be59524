package dev.lockstep.control.bitmap;

import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.TextFor;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.QmpException;
import org.jspecify.annotations.Nullable;

/// A source of `block-dirty-bitmap-merge`. The name alone is enough for a bitmap of the same node.
@TextFor("name")
record MergedBitmap(
        @Nullable String node, String name, @Nullable Long offset) {

    Node owner(Names names, Node own) throws QmpException {
        return new BitmapName(node, name).owner(names, own);
    }
}
