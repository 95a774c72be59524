package dev.lockstep.block.job;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.journal.SpaceGuard;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Mirrors the device behind a gate that is not part of a graph, as a mirror job in write-blocking mode does. A failure
/// of the target ends the mirror, and fails no request of the gate's users. While the target is too slow, their writes
/// are only marked as dirty.
///
/// [#cancel], [#check] and [#isSynced] may be called from any thread, and the rest from one at a time.
public final class GateMirror {
    private static final int CLUSTER_BYTES = 64 << 10;
    private static final int BLOCK_BYTES = 4096;
    private static final CopyOptions COPYING = CopyOptions.DEFAULT.withRequests(CopyOptions.REQUEST_BYTES_DEFAULT, 4);

    /// How long a write waits for the target.
    private static final Duration TARGET_TIMEOUT = Duration.ofSeconds(5);

    /// Up to this much is copied while the gate's users wait, because they may rewrite it faster than a pass ends.
    private static final long DRAINED_BYTES_MAX = 4 << 20;

    /// Supplies a block that the source cannot read. It may use the gate.
    public interface Salvage {
        void read(long offset, ByteBuffer block, BlockException cause) throws BlockException;
    }

    private final Gate gate;
    private final Gate source;
    private final Gate target;
    private final Salvage salvage;
    private final MirrorFilter filter;
    private final Tap tap;
    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();

    /// Whether [#catchUp] has drained the gate.
    private volatile boolean isDrained;

    /// Inserts the mirror behind a gate, which it drains briefly.
    ///
    /// @param empty a device of the gate's size that reads as zeroes. The caller flushes and closes it
    public GateMirror(Gate gate, BlockDevice empty, Salvage salvage) throws BlockException {
        this.gate = gate;
        this.salvage = salvage;
        target = new Gate(empty);
        gate.drain();
        try {
            source = new Gate(gate.device());
            if (source.size() != gate.size() || source.size() != empty.size()) {
                throw resized();
            }
            filter = new MirrorFilter(source, CLUSTER_BYTES);
            filter.setTimeout(TARGET_TIMEOUT);
            filter.fallBackOnTimeout();
            filter.onAbort(cause -> failure.compareAndSet(null, cause));
            filter.writeTo(target, 1, false, false);
            tap = new Tap();
            gate.replace(tap);
        } finally {
            gate.open();
        }
    }

    private static BlockException resized() {
        return new BlockException(Kind.INVALID, "the disk has been resized");
    }

    /// Copies everything once. Holes stay holes.
    ///
    /// @param guard admits each write to the target, and may delay it
    public void copyAll(SpaceGuard guard) throws BlockException {
        copy(reader(), COPYING.withTargetIsZero(), guard);
    }

    /// Copies what the earlier passes have missed. Afterwards the mirror may be synchronised. It waits for a target
    /// that has paused.
    public void catchUp(SpaceGuard guard) throws BlockException {
        filter.resumeWriting(target);
        check();
        long bytes = filter.dirty().bytes();
        if (bytes > DRAINED_BYTES_MAX) {
            copyDirty(guard);
        } else if (bytes > 0) {
            gate.drain();
            isDrained = true;
            try {
                copyDirty(guard);
            } finally {
                isDrained = false;
                gate.open();
            }
        }
    }

    private void copyDirty(SpaceGuard guard) throws BlockException {
        ClusterBitmap clusters = filter.beginCopy();
        Selection dirty =
                new Selection(reader(), it -> Selection.marked(it, clusters, CLUSTER_BYTES), clusters, CLUSTER_BYTES);
        // A write that has just timed out could overwrite what this pass copies.
        if (filter.writesThrough()) {
            copy(new Gate(dirty), COPYING.with(false, true), guard);
        }
    }

    private void copy(Gate from, CopyOptions options, SpaceGuard guard) throws BlockException {
        DeviceCopy copy = new DeviceCopy(from, new VerifyingSink(guard), from.size(), options);
        filter.track(copy);
        if (!isDrained) {
            copy.run();
        } else if (!filter.succeeds(_ -> filter.callTarget(copy::doneBytes, copy::run), target)) {
            check();
            return;
        }
        filter.endCopy();
    }

    private Gate reader() {
        boolean maySalvage = !isDrained;
        return new Gate(filter.read(new Gate(new FilterDevice(source) {
            @Override
            public void read(long offset, ByteBuffer data) throws BlockException {
                ByteBuffer whole = data.slice();
                try {
                    child.read(offset, whole);
                } catch (BlockException e) {
                    if (e.kind() != Kind.IO || !maySalvage) {
                        throw e;
                    }
                    readBlocks(offset, data.slice());
                }
                data.position(data.limit());
            }

            @Override
            public boolean readNow(long offset, ByteBuffer data) {
                return false;
            }
        })));
    }

    private void readBlocks(long offset, ByteBuffer data) throws BlockException {
        for (int at = 0, length; at < data.limit(); at += length) {
            length = (int) Math.min(data.limit() - at, BLOCK_BYTES - (offset + at) % BLOCK_BYTES);
            check();
            try {
                source.read(offset + at, data.slice(at, length));
            } catch (BlockException e) {
                salvage.read(offset + at, data.slice(at, length), e);
            }
        }
    }

    /// Whether the target has all data and receives all writes. It does not block.
    public boolean isSynced() {
        return filter.isSynced();
    }

    /// Throws the error that has ended the mirror. It does not block.
    public void check() throws BlockException {
        BlockException cause = filter.takeFailure();
        if (cause != null && cause.kind() != Kind.TIMEOUT) {
            cancel(cause);
        }
        cause = failure.get();
        if (cause != null) {
            throw cause.again();
        }
    }

    /// Ends the mirror and its running pass. It does not block.
    public void cancel(BlockException cause) {
        filter.abort(cause);
    }

    /// Removes the mirror from the gate, which it drains briefly.
    public void remove() {
        gate.drain();
        try {
            if (gate.device().equals(tap)) {
                gate.replace(source.device());
            }
        } finally {
            gate.open();
        }
    }

    /// Reads each write back from the target's drive, which also keeps its dirty pages few.
    private final class VerifyingSink implements Sink {
        private final SpaceGuard guard;

        VerifyingSink(SpaceGuard guard) {
            this.guard = guard;
        }

        @Override
        public void write(long offset, ByteBuffer bytes) throws IOException {
            guard.admit(bytes.remaining());
            check();
            ByteBuffer found = ByteBuffer.allocate(bytes.remaining());
            target.write(offset, bytes.duplicate(), WriteFlag.NONE);
            PageCache.bypassing(() -> target.read(offset, found));
            if (!found.flip().equals(bytes)) {
                throw new BlockException(
                        Kind.IO, "%s does not return what was written at %d".formatted(target.description(), offset));
            }
            bytes.position(bytes.limit());
        }

        @Override
        public void zero(long offset, long length) throws IOException {
            check();
            target.zero(offset, length, WriteFlag.UNMAP);
        }
    }

    /// Stands for the source behind the gate. A resize ends the mirror, as does a flush that may have lost writes.
    private final class Tap extends FilterDevice implements Resizable {
        Tap() {
            super(source);
        }

        private BlockDevice writer() {
            return filter.isTracking() ? filter : source;
        }

        @Override
        public void write(long offset, ByteBuffer data, Set<WriteFlag> flags) throws BlockException {
            writer().write(offset, data, WriteFlag.without(flags, WriteFlag.FUA));
            flushIfAsked(flags);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer data) throws BlockException {
            return writer().writeNow(offset, data);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            writer().zero(offset, length, WriteFlag.without(flags, WriteFlag.FUA));
            flushIfAsked(flags);
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            writer().discard(offset, length);
        }

        private void flushIfAsked(Set<WriteFlag> flags) throws BlockException {
            if (flags.contains(WriteFlag.FUA)) {
                flush();
            }
        }

        @Override
        public void flush() throws BlockException {
            try {
                source.flush();
            } catch (BlockException e) {
                cancel(e);
                throw e;
            }
        }

        @Override
        public long remeasure() {
            if (source.remeasure() != target.size()) {
                cancel(resized());
            }
            return source.size();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            cancel(resized());
            source.resize(bytes);
        }

        @Override
        public void grow(long bytes) throws BlockException {
            cancel(resized());
            source.grow(bytes);
        }

        /// Closes the device that the gate's owner has opened.
        @Override
        public void close() throws BlockException {
            source.device().close();
        }
    }
}
