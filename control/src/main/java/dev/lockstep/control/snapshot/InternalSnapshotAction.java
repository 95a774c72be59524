package dev.lockstep.control.snapshot;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.control.command.TransactionAction;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.qmp.QmpException;
import java.util.List;

/// The transaction action that creates an internal snapshot.
record InternalSnapshotAction(Names names, NodeCommands nodes, SnapshotCommands.NewInternal asked)
        implements TransactionAction {
    @Override
    public List<Node> prepare() throws QmpException {
        Node image = names.node(asked.device(), asked.device());
        // A mirror or a commit would leave the snapshot behind.
        nodes.requireFree(image);
        return List.of(image);
    }

    @Override
    public void apply(Change change) throws QmpException, BlockException {
        InternalSnapshots inside = new InternalSnapshots(asked.device(), names.node(asked.device(), asked.device()));
        inside.create(asked.name());
        change.orElse(() -> {
            try {
                SnapshotEntry _ = inside.delete(null, asked.name());
            } catch (QmpException e) {
                throw new IllegalStateException("it was just made", e);
            }
        });
    }
}
