package dev.lockstep.control.bitmap;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.bitmap.Bitmapped;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.bitmap.DirtyBitmaps;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.command.ActionKind;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.TransactionAction;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The commands that edit and report the dirty bitmaps of nodes in use.
@SuppressWarnings("InvalidBlockTag")
public final class BitmapActions {
    private static final Logger LOG = LoggerFactory.getLogger(BitmapActions.class);

    private final Names names;

    /// Arguments of `block-dirty-bitmap-add`.
    record Addition(
            String node,
            String name,
            @Nullable Long granularity,
            @Argument(otherwise = "false") boolean persistent,
            @Argument(otherwise = "false") boolean disabled) {}

    /// Names a bitmap.
    record Named(String node, String name) {}

    /// Arguments of `block-dirty-bitmap-merge`.
    record Merge(String node, String target, List<MergedBitmap> bitmaps) {}

    /// An edit of one bitmap.
    private interface NamedEdit {
        void run(DirtyBitmaps bitmaps, String name) throws BlockException;
    }

    public BitmapActions(Names names) {
        this.names = names;
    }

    public List<Command<?>> commands() {
        return List.of(new Command<>("x-debug-block-dirty-bitmap-sha256", Named.class, asked -> {
            Node node = names.node(asked.node(), asked.node());
            ClusterBitmap bits = BitmapName.of(node.bitmaps(), asked.name()).bits();
            return Json.object().put("sha256", hash(bits));
        }));
    }

    public List<ActionKind<?>> actions() {
        return List.of(
                new ActionKind<>(
                        ActionKind.Type.BLOCK_DIRTY_BITMAP_ADD,
                        "Adds a dirty bitmap, which records writes from now on.",
                        Addition.class,
                        asked -> new Editing(
                                names, asked.node(), asked.name(), true, List.of(), bitmaps -> add(bitmaps, asked))),
                named(ActionKind.Type.BLOCK_DIRTY_BITMAP_REMOVE, "Removes a bitmap.", DirtyBitmaps::remove),
                named(ActionKind.Type.BLOCK_DIRTY_BITMAP_CLEAR, "Clears a bitmap.", DirtyBitmaps::clear),
                named(
                        ActionKind.Type.BLOCK_DIRTY_BITMAP_ENABLE,
                        "Enables a bitmap.",
                        (bitmaps, name) -> bitmaps.enable(name, true)),
                named(
                        ActionKind.Type.BLOCK_DIRTY_BITMAP_DISABLE,
                        "Disables a bitmap.",
                        (bitmaps, name) -> bitmaps.enable(name, false)),
                new ActionKind<>(
                        ActionKind.Type.BLOCK_DIRTY_BITMAP_MERGE,
                        "Merges other bitmaps into a bitmap.",
                        Merge.class,
                        asked -> new Editing(
                                names,
                                asked.node(),
                                asked.target(),
                                true,
                                asked.bitmaps(),
                                bitmaps -> merge(bitmaps, asked))));
    }

    private static void add(DirtyBitmaps bitmaps, Addition asked) throws BlockException {
        long granularity = asked.granularity() == null ? 0 : asked.granularity();
        bitmaps.add(asked.name(), granularity, asked.persistent());
        if (asked.disabled()) {
            bitmaps.enable(asked.name(), false);
        }
    }

    private void merge(DirtyBitmaps bitmaps, Merge asked) throws IOException {
        DirtyBitmap _ = BitmapName.of(bitmaps, asked.target());
        Node own = names.node(asked.node(), asked.node());
        for (MergedBitmap source : asked.bitmaps()) {
            Node owner = source.owner(names, own);
            DirtyBitmap bitmap = BitmapName.of(owner.bitmaps(), source.name());
            if (source.offset() == null) {
                bitmaps.merge(asked.target(), bitmap, owner.bitmaps().size());
            } else {
                bitmaps.mergeAt(
                        asked.target(), source.offset(), bitmap, owner.bitmaps().size());
            }
        }
    }

    private ActionKind<Named> named(ActionKind.Type type, String summary, NamedEdit edit) {
        // The enabled flag matters only once the node is written, and is stored then.
        boolean stored =
                type != ActionKind.Type.BLOCK_DIRTY_BITMAP_ENABLE && type != ActionKind.Type.BLOCK_DIRTY_BITMAP_DISABLE;
        return new ActionKind<>(
                type,
                summary,
                Named.class,
                asked -> new Editing(names, asked.node(), asked.name(), stored, List.of(), bitmaps -> {
                    DirtyBitmap _ = BitmapName.of(bitmaps, asked.name());
                    edit.run(bitmaps, asked.name());
                }));
    }

    /// Stores a node's persistent bitmaps, so that they survive a crash before the next write. No request may be in
    /// flight.
    public static void store(Node node) {
        try {
            node.storeBitmaps();
        } catch (BlockException e) {
            LOG.warn("the bitmaps of node '{}' are not stored yet: {}", node.name(), e.getMessage());
        }
    }

    /// Reports an unnamed bitmap of a filter or job.
    public static void addNameless(ArrayNode all, long bytes, long granularity, boolean recording) {
        all.addObject()
                .put("count", bytes)
                .put("granularity", granularity)
                .put("recording", recording)
                .put("busy", false)
                .put("persistent", false);
    }

    /// Reports a node's bitmaps, newest first.
    public static void add(ArrayNode all, DirtyBitmaps bitmaps) {
        for (DirtyBitmap bitmap : bitmaps.all().reversed()) {
            ClusterBitmap later = bitmap.later();
            if (later != null) {
                addNameless(all, later.count() * bitmap.granularity(), bitmap.granularity(), true);
            }
            ObjectNode one = all.addObject().put("name", bitmap.name());
            try {
                one.put("count", bitmap.bits().count() * bitmap.granularity());
            } catch (BlockException _) {
                one.put("count", 0).put("inconsistent", true);
            }
            one.put("granularity", bitmap.granularity())
                    .put("recording", bitmap.isConsistent() && bitmap.isEnabled())
                    .put("busy", bitmap.isBusy())
                    .put("persistent", bitmap.isPersistent());
        }
    }

    /// Hashes the bits as QEMU does: in little-endian 64-bit words.
    private static String hash(ClusterBitmap bits) {
        MessageDigest digest = Digests.sha256();
        ByteBuffer word = ByteBuffer.allocate(Long.BYTES).order(ByteOrder.LITTLE_ENDIAN);
        for (long at = 0; at < Math.max(1, bits.size()); at += Long.SIZE) {
            digest.update(word.clear().putLong(bits.word64(at)).flip());
        }
        return HexFormat.of().formatHex(digest.digest());
    }

    /// The action that edits one bitmap.
    ///
    /// @param isStored whether the node must store the edit of a persistent bitmap
    /// @param sources other nodes that must not change meanwhile
    private record Editing(
            Names names,
            String node,
            String name,
            boolean isStored,
            List<MergedBitmap> sources,
            IoConsumer<DirtyBitmaps, IOException> edit)
            implements TransactionAction {
        @Override
        public List<Node> prepare() throws IOException {
            Node own = names.node(node, node);
            List<Node> touched = new ArrayList<>(List.of(own));
            for (MergedBitmap source : sources) {
                touched.add(source.owner(names, own));
            }
            return touched;
        }

        /// The data of a replication node changes without writes to it, which a bitmap would miss.
        @Override
        public boolean onlyDrains(Node touched) {
            return !touched.driver().equals("replication");
        }

        @Override
        public void apply(Change change) throws IOException {
            Node own = names.node(node, node);
            DirtyBitmaps bitmaps = own.bitmaps();
            boolean kept = isPersistent(bitmaps);
            Runnable undoing = bitmaps.undoing(name);
            change.orElse(undoing::run);
            edit.run(bitmaps);
            if (own.bare() instanceof Bitmapped
                    && own.device().capabilities().readOnly()
                    && (kept || isPersistent(bitmaps))) {
                throw new QmpException(
                        "Node '%s' is read-only and cannot keep a change of bitmap '%s': give it read-only=false with blockdev-reopen"
                                .formatted(own.name(), name));
            }
        }

        private boolean isPersistent(DirtyBitmaps bitmaps) {
            DirtyBitmap bitmap = bitmaps.find(name);
            return isStored && bitmap != null && bitmap.isPersistent();
        }

        @Override
        public void settle() throws IOException {
            Node own = names.node(node, node);
            // The first action of a transaction stores the edits of all.
            if (!own.bitmaps().isStored()) {
                own.storeBitmaps();
            }
        }
    }
}
