package dev.lockstep.block.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.WriteGuard;
import java.nio.ByteBuffer;
import java.util.Set;

/// The filter through which the primary reaches a secondary's target disk. The [Secondary] admits each write, and
/// learns of each failure.
final class TargetGuard extends FilterDevice implements WriteGuard {
    private final Secondary secondary;
    private final Capabilities capabilities;

    /// @param capabilities the target's, so that a writable export also opens while the primary is fenced
    TargetGuard(BlockDevice child, Capabilities capabilities, Secondary secondary) {
        super(child);
        this.capabilities = capabilities;
        this.secondary = secondary;
    }

    @Override
    public Capabilities capabilities() {
        return capabilities;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        change(false, () -> child.write(offset, source, flags));
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(flags.contains(WriteFlag.FAST), () -> child.zero(offset, length, flags));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        change(true, () -> child.discard(offset, length));
    }

    /// A fenced primary has no writes to flush.
    @Override
    public void flush() throws BlockException {
        if (child.capabilities().readOnly()) {
            return;
        }
        try {
            child.flush();
        } catch (BlockException e) {
            secondary.reportFailure(e);
            throw e;
        }
    }

    /// This write saves no before-image, so it need not be counted. After an error, the blocking path repeats it.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        int position = source.position();
        try {
            return secondary.isRunning() && child.writeNow(offset, source);
        } catch (BlockException _) {
            source.position(position);
            return false;
        }
    }

    private void change(boolean mayDecline, IoAction<BlockException> request) throws BlockException {
        try {
            secondary.beginWrite();
            request.run();
        } catch (BlockException e) {
            if (!mayDecline || e.kind() != Kind.UNSUPPORTED) {
                secondary.reportFailure(e);
            }
            throw e;
        } finally {
            secondary.endWrite();
        }
    }
}
