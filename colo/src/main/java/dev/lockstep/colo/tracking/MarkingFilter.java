package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.colo.disk.IoGuard;
import java.nio.ByteBuffer;
import java.util.Set;

/// Marks each change of a secondary's disk in its write-intent bitmap first, once the volume has members.
final class MarkingFilter extends FilterDevice {
    private final OutOfSyncTracker outOfSync;

    MarkingFilter(BlockDevice target, OutOfSyncTracker outOfSync) {
        super(target);
        this.outOfSync = outOfSync;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        change(offset, source.remaining(), () -> child.write(offset, source, flags));
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(offset, length, () -> child.zero(offset, length, flags));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        change(offset, length, () -> child.discard(offset, length));
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        if (!outOfSync.tracking().rules().marksOnSecondary()) {
            return child.writeNow(offset, source);
        }
        try (var range = outOfSync.ranges.tryExclusive(offset, source.remaining())) {
            return range != null && outOfSync.beginNow(offset, source.remaining()) && child.writeNow(offset, source);
        }
    }

    private void change(long offset, long length, IoGuard.Io io) throws BlockException {
        if (!outOfSync.tracking().rules().marksOnSecondary()) {
            io.run();
            return;
        }
        try (var _ = outOfSync.ranges.exclusive(offset, length)) {
            outOfSync.begin(offset, length);
            io.run();
        }
    }
}
