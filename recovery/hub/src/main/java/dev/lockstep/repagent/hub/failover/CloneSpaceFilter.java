package dev.lockstep.repagent.hub.failover;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.repagent.hub.storage.Replica;
import java.nio.ByteBuffer;
import java.util.Set;

/// Charges the growth of a [WritableClone]'s disk to its machine, so that it leaves space for the other machines.
final class CloneSpaceFilter extends FilterDevice {
    private final BufferOverlay overlay;
    private final Replica.SpaceHandler space;

    /// Whether this is a recovery test, for which no other machine loses recovery points.
    private final boolean isTest;

    CloneSpaceFilter(BufferOverlay overlay, Replica.SpaceHandler space, boolean isTest) {
        super(overlay);
        this.overlay = overlay;
        this.space = space;
        this.isTest = isTest;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        long cluster = overlay.clusterBytes();
        long bytes = Math.ceilDiv(offset % cluster + length, cluster) * cluster;
        if (!overlay.holds(offset, length) && !space.tryAdmit(bytes, isTest)) {
            throw new BlockException(
                    BlockException.Kind.NO_SPACE,
                    "cannot write to %s: the hub's disk is full. Free some space on it".formatted(description()));
        }
        child.write(offset, source, flags);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return overlay.holds(offset, source.remaining()) && child.writeNow(offset, source);
    }
}
