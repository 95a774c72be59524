package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.integrity.LocalCopy;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;

/// Writes the repairs of one verification step to the peers, which save no before-images of the damage. Not
/// thread-safe.
class PeerRepairs implements Verification.Repair, AutoCloseable {
    private final LocalCopy local;
    private final Map<AttachedPeer, BlockDevice> targets = new HashMap<>();

    PeerRepairs(LocalCopy local) {
        this.local = local;
    }

    @Override
    public void overwrite(AttachedPeer peer, long offset, ByteBuffer data) throws BlockException {
        BlockDevice target = targets.get(peer);
        if (target == null) {
            target = peer.exports.open(LocalDisk.REPAIR_EXPORT_SUFFIX);
            targets.put(peer, target);
        }
        try {
            new Gate(target).write(offset, data, WriteFlag.NONE);
        } catch (BlockException e) {
            // The write may still arrive, so the session must end before the range is unlocked.
            local.lose(peer, offset, data.limit(), e);
            throw e;
        }
    }

    @Override
    public void close() throws BlockException {
        for (BlockDevice target : targets.values()) {
            target.close();
        }
    }
}
