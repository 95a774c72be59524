package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.colo.machine.Nonce;
import java.util.List;

/// The undo journal of a node's disk.
@SuppressWarnings("DoNotCallSuggester")
final class NodeJournal {
    List<ReplicaSnapshots.Held> held() {
        return List.of();
    }

    BlockDevice open(Nonce id) throws BlockException {
        throw new BlockException(BlockException.Kind.GONE, "this member has no copy of the snapshot " + id);
    }

    List<Extent> changes(Nonce older, Nonce newer, long offset) throws BlockException {
        throw new BlockException(BlockException.Kind.GONE, "this member has no copy of the snapshot " + older);
    }
}
