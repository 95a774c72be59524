package dev.lockstep.block.filter;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import java.nio.ByteBuffer;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The base class of filters that need the range of every change, but not its data.
///
/// Each write, zero and discard passes [#admit] and then [#finish], not always on one thread. An admitted range
/// may have changed, whether the child has completed, declined or failed the request.
public abstract class TrackingFilter extends FilterDevice {
    /// A lock in which each change holds its range, from before [#admit] until after [#finish].
    public record Locking(RangeLock ranges, boolean isExclusive) {
        private RangeLock.Hold lock(long offset, long length) {
            return isExclusive ? ranges.exclusive(offset, length) : ranges.shared(offset, length);
        }

        private RangeLock.@Nullable Hold tryLock(long offset, long length) {
            return isExclusive ? ranges.tryExclusive(offset, length) : ranges.tryShared(offset, length);
        }
    }

    /// Creates a filter. It does not take ownership of the child.
    protected TrackingFilter(BlockDevice child) {
        super(child);
    }

    /// Returns the lock for the next change. The default is null, for none.
    protected @Nullable Locking locking() {
        return null;
    }

    /// Prepares for a change of a range of bytes. The default admits it.
    ///
    /// @return false to decline the change, which is allowed only if `mayBlock` is false
    /// @throws BlockException to reject the change
    protected boolean admit(long offset, long length, boolean mayBlock) throws BlockException {
        return true;
    }

    /// Runs after each admitted change, before its caller receives the outcome. It must not block.
    ///
    /// @param failure the child's error, if it has thrown a [BlockException]
    protected void finish(long offset, long length, @Nullable BlockException failure) {}

    @Override
    public final void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        change(offset, source.remaining(), () -> child.write(offset, source, flags));
    }

    @Override
    public final void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(offset, length, () -> child.zero(offset, length, flags));
    }

    @Override
    public final void discard(long offset, long length) throws BlockException {
        change(offset, length, () -> child.discard(offset, length));
    }

    private void change(long offset, long length, IoAction<BlockException> request) throws BlockException {
        Locking locking = locking();
        try (var _ = locking == null ? null : locking.lock(offset, length)) {
            if (!admit(offset, length, /* mayBlock= */ true)) {
                throw new IllegalStateException(getClass().getName() + " has declined a blocking change");
            }
            track(offset, length, request);
        }
    }

    private void track(long offset, long length, IoAction<BlockException> request) throws BlockException {
        BlockException failure = null;
        try {
            request.run();
        } catch (BlockException e) {
            failure = e;
            throw e;
        } finally {
            finish(offset, length, failure);
        }
    }

    @Override
    public final @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        Locking locking = locking();
        if (locking == null) {
            return startAdmitted(record, offset, source);
        }
        RangeLock.Hold range = locking.tryLock(offset, source.remaining());
        return range == null ? null : range.keepFor(() -> startAdmitted(record, offset, source));
    }

    private @Nullable Pending startAdmitted(WriteRecord record, long offset, ByteBuffer source) {
        int length = source.remaining();
        try {
            if (!admit(offset, length, /* mayBlock= */ false)) {
                return null;
            }
        } catch (BlockException _) {
            // The blocking write reports the error.
            return null;
        }
        Pending started = child.startWriteNow(record, offset, source);
        if (started == null) {
            finish(offset, length, null);
            return null;
        }
        return () -> track(offset, length, started::await);
    }

    @Override
    public final boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        Locking locking = locking();
        try (var range = locking == null ? null : locking.tryLock(offset, length)) {
            if ((locking != null && range == null) || !admit(offset, length, /* mayBlock= */ false)) {
                return false;
            }
            BlockException failure = null;
            try {
                return child.writeNow(offset, source);
            } catch (BlockException e) {
                failure = e;
                throw e;
            } finally {
                finish(offset, length, failure);
            }
        }
    }
}
