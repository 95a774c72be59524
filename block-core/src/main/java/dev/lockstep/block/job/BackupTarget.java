package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.compress.CompressDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.TargetImage;
import java.util.Set;

/// The target of a backup. In a partial backup, zeroes must hide the backing image, even one that is attached later.
final class BackupTarget extends FilterDevice {
    private final Gate target;
    private final TargetImage image;
    private volatile boolean isPartial;

    BackupTarget(Gate target, TargetImage image, boolean compress, boolean isPartial) throws BlockException {
        super(compress ? new CompressDevice(target) : target);
        this.target = target;
        this.image = image;
        this.isPartial = isPartial;
    }

    /// Prepares for a copy of selected units, before the first request.
    ///
    /// @throws BlockException if the target's clusters are too large to be copied whole
    void expectSelection() throws BlockException {
        image.requireWholeClusters(target.description());
        isPartial = true;
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (isPartial) {
            OwnZeroes.put(target, offset, length, image.skipsRemoteHoles() ? WriteFlag.NONE : flags);
        } else if (image.hasBacking() || target.capabilities().discard() == Support.NATIVE) {
            target.zero(offset, length, flags);
        } else {
            Sink.PlainSink.zeroAllocated(target, offset, length);
        }
    }
}
