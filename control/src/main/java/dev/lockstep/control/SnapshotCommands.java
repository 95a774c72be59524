package dev.lockstep.control;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Snapshots: overlays that take the writes from now on, and those inside qcow2 images.
final class SnapshotCommands {
    private final Names names;
    private final NodeCommands nodes;

    /// Arguments of `blockdev-snapshot`.
    record Overlaying(
            @Argument("The node or device whose present contents are kept.")
            String node,

            @Argument("The node that takes the writes from now on; it has no backing node yet.")
            String overlay) {}

    /// Where the overlay comes from.
    enum NewImageMode {
        EXISTING,
        ABSOLUTE_PATHS
    }

    /// Arguments of `blockdev-snapshot-sync`.
    record NewOverlay(
            @Argument("The export or device, or a node.") @Nullable
            String device,

            @Argument("The node; one of the two has to be given.") @Nullable
            String nodeName,

            @Argument("The file that takes the writes from now on.")
            String snapshotFile,

            @Argument("What its node is called; has to be given with `node-name`.") @Nullable
            String snapshotNodeName,

            @Argument(value = "Its format.", otherwise = "\"qcow2\"")
            String format,

            @Argument(
                    value = "`existing` takes the image that is there; else it is made, in place of what is there.",
                    otherwise = "\"absolute-paths\"")
            NewImageMode mode) {}

    /// Arguments of `blockdev-snapshot-internal-sync`.
    record NewInternal(
            @Argument("The export, device or node; its image is a qcow2 one.")
            String device,

            @Argument("What the snapshot is called.") String name) {}

    /// Arguments of `blockdev-snapshot-delete-internal-sync`.
    record InternalDeletion(
            @Argument("The export, device or node.") String device,
            @Argument("The snapshot's id.") @Nullable String id,

            @Argument("Its name; one of the two has to be given.") @Nullable
            String name) {}

    /// Arguments of `change-backing-file`.
    record BackingChange(
            @Argument("The export, device or node at the top.")
            String device,

            @Argument("The node below it whose image is changed.")
            String imageNodeName,

            @Argument("The name that is written there. Nobody looks whether there is such a file.")
            String backingFile) {}

    SnapshotCommands(Names names, NodeCommands nodes) {
        this.names = names;
        this.nodes = nodes;
    }

    List<ActionKind<?>> actions() {
        return List.of(
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_SNAPSHOT,
                        "Puts an overlay above a node while it is in use: all its users then write"
                                + " to the overlay.",
                        Overlaying.class,
                        asked -> new OverlayAction(names, nodes, asked)),
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_SNAPSHOT_SYNC,
                        "Makes an overlay and puts it above a node while it is in use.",
                        NewOverlay.class,
                        asked -> new NewOverlayAction(names, nodes, asked)),
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_SNAPSHOT_INTERNAL_SYNC,
                        "Keeps the present contents of a disk inside its image.",
                        NewInternal.class,
                        asked -> new InternalSnapshotAction(names, asked)));
    }

    List<Command<?>> commands() {
        return List.of(
                new Command<>(
                        "blockdev-snapshot-delete-internal-sync",
                        "Deletes a snapshot inside an image, and tells what it was.",
                        InternalDeletion.class,
                        this::delete),
                Command.action(
                        "change-backing-file",
                        "Writes another name of its backing file into an image.",
                        BackingChange.class,
                        this::changeBacking));
    }

    private JsonNode delete(InternalDeletion asked) throws QmpException, BlockException {
        if (asked.id() == null && asked.name() == null) {
            throw new QmpException("Name or id must be provided");
        }
        Node node = names.node(asked.device(), asked.device());
        try (Change change = names.graph().change(Daemon.PATIENCE, node)) {
            SnapshotEntry deleted = new InternalSnapshots(asked.device(), node).delete(asked.id(), asked.name());
            change.commit();
            return QcowFacts.snapshotFacts(List.of(deleted)).get(0);
        }
    }

    private void changeBacking(BackingChange asked) throws QmpException, BlockException {
        Node top = names.node(asked.device(), asked.device());
        Node image = names.node(asked.imageNodeName());
        if (!ImageChain.of(names.graph(), top).nodes().contains(image)) {
            throw new QmpException("'%s' and image file are not in the same chain".formatted(asked.device()));
        }
        Node backing = ImageChain.below(names.graph(), image);
        if (backing == null || !(image.bare() instanceof Layer)) {
            throw new QmpException("not allowing backing file change on an image without a backing file");
        }
        nodes.requireFree(image);
        String format = NewOverlayImage.formatOf(names.graph(), backing);
        try (Change change = names.graph().change(Daemon.PATIENCE, image)) {
            boolean frozen = image.device().capabilities().readOnly();
            // What the image lies on stays the same, whatever its header says from now on.
            Options options = frozen ? nodes.presentAlone(image) : Options.EMPTY;
            Options writable = options.without("read-only").without("auto-read-only");
            Node open = frozen ? nodes.reopen(change, image, options, writable) : image;
            ((Layer) open.bare()).changeBacking(asked.backingFile(), format);
            if (frozen) {
                Node _ = nodes.reopen(change, open, writable, options);
            }
            change.commit();
        }
    }
}
