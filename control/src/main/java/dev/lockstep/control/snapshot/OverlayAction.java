package dev.lockstep.control.snapshot;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.replication.CheckpointUsers;
import dev.lockstep.control.bitmap.BitmapActions;
import dev.lockstep.control.command.TransactionAction;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.ReplicatedDisk;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The transaction action that puts an existing node above another as its overlay.
final class OverlayAction implements TransactionAction {
    private final Names names;
    private final NodeCommands nodes;
    private final SnapshotCommands.Overlaying asked;
    private @Nullable Node covered;

    OverlayAction(Names names, NodeCommands nodes, SnapshotCommands.Overlaying asked) {
        this.names = names;
        this.nodes = nodes;
        this.asked = asked;
    }

    /// Whether the overlay has a user other than a job. A job's target may get its backing image late.
    private boolean isUsed(Node overlay) {
        return names.graph().edges().stream()
                .anyMatch(edge ->
                        edge.parent() == null && !edge.isJob() && names.graph().isAbove(edge.target(), overlay));
    }

    @Override
    public List<Node> prepare() throws QmpException, BlockException {
        Node overlay = names.node(asked.overlay(), asked.overlay());
        Node base = names.belowTrackers(names.device(asked.node()));
        nodes.requireFree(base);
        CheckpointUsers.requireNoBuffer(names.graph(), base);
        if (isUsed(overlay)) {
            throw new QmpException("The overlay is already in use");
        }
        if (overlay.children().containsKey("backing")) {
            throw new QmpException("The overlay already has a backing image");
        }
        if (names.graph().isAbove(base, overlay)) {
            throw new QmpException(
                    "Making '%s' a backing child of '%s' would create a cycle".formatted(base.name(), overlay.name()));
        }
        if (!asked.decrypt()) {
            EncryptionRule.check(base, overlay, EncryptionRule.DECRYPT_ARGUMENT);
        }
        return List.of(base, overlay);
    }

    @Override
    public void apply(Change change) throws QmpException, BlockException {
        Node overlay = names.node(asked.overlay(), asked.overlay());
        Node base = names.belowTrackers(names.device(asked.node()));
        covered = base;
        Options _ = insert(names, nodes, change, base, overlay, nodes.options(overlay));
    }

    /// Stores the bitmaps of the base, which gets no more writes.
    @Override
    public void settle() throws QmpException {
        BitmapActions.store(Objects.requireNonNull(covered));
    }

    @Override
    public void succeeded() {
        if (covered != null) {
            nodes.reopenReadOnly(covered);
        }
    }

    /// Makes `base` the backing image of `overlay`, and redirects its users to the overlay.
    ///
    /// @param options the overlay's options, without a backing image
    /// @return its options with the backing image
    static Options insert(Names names, NodeCommands nodes, Change change, Node base, Node overlay, Options options)
            throws BlockException {
        List<ReplicatedDisk> replicated = ReplicatedDisk.above(names.graph(), base);
        if (!replicated.isEmpty() && ReplicatedDisk.hasOwnData(change.gate(overlay))) {
            for (ReplicatedDisk disk : replicated) {
                disk.compareAll();
            }
        }
        Options above = options.with("backing", base.name());
        change.replace(base, nodes.reopen(change, overlay, options, above));
        return above;
    }
}
