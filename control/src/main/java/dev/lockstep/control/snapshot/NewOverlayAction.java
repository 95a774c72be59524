package dev.lockstep.control.snapshot;

import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ChainLimit;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.replication.CheckpointUsers;
import dev.lockstep.control.bitmap.BitmapActions;
import dev.lockstep.control.command.TransactionAction;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.control.snapshot.SnapshotCommands.NewImageMode;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The transaction action that creates an overlay and puts it above a node.
final class NewOverlayAction implements TransactionAction {
    private final Names names;
    private final NodeCommands nodes;
    private final TargetRules targets;
    private final SnapshotCommands.NewOverlay asked;

    /// The overlay's options.
    private Options options = Options.EMPTY;

    private @Nullable Node overlay;
    private @Nullable Node covered;
    private @Nullable Node recorded;

    NewOverlayAction(TargetRules targets, SnapshotCommands.NewOverlay asked) {
        this.names = targets.names();
        this.nodes = targets.nodes();
        this.targets = targets;
        this.asked = asked;
    }

    @Override
    public List<Node> prepare() throws IOException {
        Node base = base();
        nodes.requireFree(base);
        CheckpointUsers.requireNoBuffer(names.graph(), base);
        String name = asked.snapshotNodeName();
        if (asked.nodeName() != null && name == null) {
            throw new QmpException("New overlay node-name missing");
        }
        if (name != null && names.graph().node(name) != null) {
            throw new QmpException("New overlay node-name already in use");
        }
        ChainLimit.checkAbove(names.graph(), base);
        options = ImageText.parse(asked.snapshotFile());
        if (asked.mode() == NewImageMode.ABSOLUTE_PATHS) {
            options = targets.create(base, options, asked.format(), base, asked.consent());
            recorded = base;
        }
        nodes.policies(base).values().forEach((key, value) -> options = options.with(key, value));
        options = options.with("driver", asked.format())
                .with("node-name", name == null ? names.graph().freshName() : name)
                .with("backing", new Option.Nothing());
        overlay = nodes.open(options);
        return List.of(base, overlay);
    }

    @Override
    public void apply(Change change) throws IOException {
        Node base = base();
        covered = base;
        Node above = Objects.requireNonNull(overlay);
        if (!asked.consent().decrypt()) {
            EncryptionRule.check(base, above, EncryptionRule.DECRYPT_ARGUMENT);
        }
        if (recorded != null && !recorded.equals(base) && above.bare() instanceof Layer) {
            // An earlier action of the transaction has put an overlay there.
            NewOverlayImage.Below below = nodes.nodeNames().asBacking(base);
            OverlayRecords.changeBacking(names.graph(), above, below.file(), below.format());
        }
        options = OverlayAction.insert(names, nodes, change, base, above, options);
    }

    /// Stores the bitmaps of the base, which gets no more writes.
    @Override
    public void settle() {
        BitmapActions.store(Objects.requireNonNull(covered));
    }

    /// The overlay closes with its users. If it has none, the monitor owns it.
    @Override
    public void succeeded() {
        nodes.reopenReadOnly(Objects.requireNonNull(covered));
        Node above = names.graph().node(Objects.requireNonNull(overlay).name());
        if (above == null) {
            return;
        }
        if (names.graph().users(above).isEmpty()) {
            nodes.own(above);
        } else {
            names.graph().leaveToUsers(above);
        }
    }

    @Override
    public void abandon() throws IOException {
        Node opened = overlay == null ? null : names.graph().node(overlay.name());
        if (opened != null) {
            names.graph().remove(opened);
        }
    }

    private Node base() throws QmpException {
        return names.belowTrackers(names.node(asked.device(), asked.nodeName()));
    }
}
