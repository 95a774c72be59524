package dev.lockstep.control.snapshot;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.control.command.ActionKind;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Base;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Drain;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.ImageChain;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.TargetConsent;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// The commands for external snapshots (overlays) and internal qcow2 snapshots.
@SuppressWarnings("InvalidBlockTag")
public final class SnapshotCommands {
    private final Names names;
    private final NodeCommands nodes;
    private final TargetRules targets;

    /// Arguments of `blockdev-snapshot`.
    record Overlaying(
            String node,
            String overlay,

            @Argument(value = TargetConsent.DECRYPT, otherwise = "false")
            boolean decrypt) {}

    /// Whether the command creates its image or uses an existing one.
    public enum NewImageMode {
        EXISTING,
        ABSOLUTE_PATHS
    }

    /// Arguments of `blockdev-snapshot-sync`.
    record NewOverlay(
            @Nullable String device,
            @Nullable String nodeName,
            String snapshotFile,
            @Nullable String snapshotNodeName,
            @Argument(otherwise = "\"qcow2\"") String format,
            @Argument(otherwise = "\"absolute-paths\"") NewImageMode mode,
            @Base TargetConsent consent) {}

    /// Arguments of `blockdev-snapshot-internal-sync`.
    record NewInternal(String device, String name) {}

    /// Arguments of `blockdev-snapshot-delete-internal-sync`.
    record InternalDeletion(
            String device, @Nullable String id, @Nullable String name) {}

    /// Arguments of `change-backing-file`.
    record BackingChange(String device, String imageNodeName, String backingFile) {}

    public SnapshotCommands(TargetRules targets) {
        this.names = targets.names();
        this.nodes = targets.nodes();
        this.targets = targets;
    }

    public List<ActionKind<?>> actions() {
        return List.of(
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_SNAPSHOT,
                        "Takes an external snapshot with an existing overlay node, which receives all later"
                                + " writes.",
                        Overlaying.class,
                        asked -> new OverlayAction(names, nodes, asked)),
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_SNAPSHOT_SYNC,
                        "Takes an external snapshot with a new overlay file, which receives all later writes.",
                        NewOverlay.class,
                        asked -> new NewOverlayAction(targets, asked)),
                new ActionKind<>(
                        ActionKind.Type.BLOCKDEV_SNAPSHOT_INTERNAL_SYNC,
                        "Takes an internal snapshot.",
                        NewInternal.class,
                        asked -> new InternalSnapshotAction(names, nodes, asked)));
    }

    public List<Command<?>> commands() {
        return List.of(
                new Command<>("blockdev-snapshot-delete-internal-sync", InternalDeletion.class, this::delete),
                Command.action("change-backing-file", BackingChange.class, this::changeBacking));
    }

    private JsonNode delete(InternalDeletion asked) throws QmpException, BlockException {
        if (asked.id() == null && asked.name() == null) {
            throw new QmpException("Name or id must be provided");
        }
        Node node = names.node(asked.device(), asked.device());
        try (Change change = names.graph().change(Drain.TIMEOUT, node)) {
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
        try (Change change = names.graph().change(Drain.TIMEOUT, image)) {
            boolean frozen = image.device().capabilities().readOnly();
            // The open backing image stays the same, whatever the header now names.
            Options options = frozen ? nodes.presentAlone(image) : Options.EMPTY;
            Options writable = options.without("read-only").without("auto-read-only");
            Node open = frozen ? nodes.reopen(change, image, options, writable) : image;
            OverlayRecords.changeBacking(names.graph(), open, asked.backingFile(), format);
            open.setReference(
                    "backing", new Node.Reference(ImageName.relativeTo(open.filename(), asked.backingFile()), format));
            if (frozen) {
                Node _ = nodes.reopen(change, open, writable, options);
            }
            change.commit();
        }
    }
}
