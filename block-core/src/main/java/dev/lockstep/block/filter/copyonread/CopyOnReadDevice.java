package dev.lockstep.block.filter.copyonread;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.ResizableFilter;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.graph.StepObserver;
import java.nio.ByteBuffer;
import java.util.Set;

/// A filter that writes data read from backing images into the top image, in whole blocks of its preferred size.
///
/// A copy locks its blocks exclusively from checking their allocation until it has written them, and writes take a
/// shared lock, so a copy never undoes a write. If the copy fails, for example on a full disk, the read still
/// succeeds.
public final class CopyOnReadDevice extends ResizableFilter {
    private static final int ALL = Integer.MAX_VALUE;

    /// The longest hole that is stored under one lock. A device may have to write its zeroes.
    private static final int HOLE_STEP_BYTES = 16 << 20;

    private final Gate device;
    private final int block;
    private final int bottom;
    private final RangeLock locks;
    private final StepObserver observer;

    /// Creates a filter that copies from all backing images.
    public CopyOnReadDevice(Gate device) {
        this(device, ALL);
    }

    /// Creates a filter that copies from the upper backing images only.
    ///
    /// @param bottom the lowest layer to copy, where the top image is 1. Unallocated ranges are left alone, as in
    ///     QEMU
    public CopyOnReadDevice(Gate device, int bottom) {
        super(device);
        this.device = device;
        this.bottom = bottom;
        block = Math.min(CopyBuffers.BYTES, device.capabilities().preferredBlockSize());
        locks = new RangeLock(block);
        observer = StepObserver.below(device);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        if (!device.capabilities().readOnly()) {
            try {
                fetch(offset, target.remaining());
            } catch (BlockException _) {
                // The copy is only an optimization, so the read succeeds.
            }
        }
        device.read(offset, target);
    }

    /// Copies a range from the backing images into the top image.
    ///
    /// @throws BlockException if part of it may not have been copied
    public void fetch(long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            Extent extent = ExtentLimit.first(device, at, end - at);
            if (isCopied(extent)) {
                copy(at, extent.end(), extent.kind() == Extent.Kind.DATA ? CopyBuffers.BYTES : HOLE_STEP_BYTES);
            }
            at = extent.end();
        }
    }

    /// Always declines: checking the allocation may block.
    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        try (Hold _ = locks.shared(offset, source.remaining())) {
            device.write(offset, source, flags);
        }
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        try (Hold hold = locks.tryShared(offset, source.remaining())) {
            return hold != null && device.writeNow(offset, source);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        try (Hold _ = locks.shared(offset, length)) {
            device.zero(offset, length, flags);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        try (Hold _ = locks.shared(offset, length)) {
            device.discard(offset, length);
        }
    }

    /// Returns whether an extent of the image is copied.
    public boolean isCopied(Extent extent) {
        return bottom == ALL ? extent.depth() != 1 : extent.depth() > 1 && extent.depth() <= bottom;
    }

    private void copy(long from, long to, int step) throws BlockException {
        long last = Math.min((to + block - 1) & -block, size());
        ByteBuffer buffer = CopyBuffers.take();
        try {
            for (long at = from & -block; at < last; at += step) {
                copyLocked(at, Math.min(step, last - at), buffer);
            }
        } finally {
            CopyBuffers.giveBack(buffer);
        }
    }

    /// Copies what is still provided by a layer below.
    private void copyLocked(long offset, long length, ByteBuffer buffer) throws BlockException {
        try (Hold _ = locks.exclusive(offset, length)) {
            for (long at = offset; at < offset + length; ) {
                Extent extent = ExtentLimit.first(device, at, offset + length - at);
                long bytes = extent.length();
                if (isCopied(extent) && extent.kind() == Extent.Kind.DATA) {
                    bytes = Math.min(bytes, buffer.capacity());
                    device.read(at, buffer.clear().limit((int) bytes));
                    observer.before(Step.COR_WRITE);
                    keep(at, buffer.flip());
                } else if (isCopied(extent)) {
                    observer.before(Step.COR_WRITE);
                    device.zero(at, bytes, WriteFlag.UNMAP);
                }
                at += bytes;
            }
        }
    }

    /// Stores zero blocks as zero clusters, where the image supports that.
    private void keep(long offset, ByteBuffer bytes) throws BlockException {
        if (Zeroes.fill(bytes)) {
            device.zero(offset, bytes.remaining(), WriteFlag.UNMAP);
        } else {
            device.write(offset, bytes, WriteFlag.NONE);
        }
    }
}
