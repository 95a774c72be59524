package dev.lockstep.block;

import org.jspecify.annotations.Nullable;

/// A write with FUA that one thread executes as a write and a flush, in order to distinguish their failures.
///
/// That flush need not cover other writes, so a snapshot filter omits it if its redo log has the write. No device
/// between the caller and that filter may share the flush with another request. Nor does a redundant file measure
/// its length for it.
public final class DurableWrite {
    private static final ScopedValue<DurableWrite> CURRENT = ScopedValue.newInstance();

    private final long offset;
    private final long length;

    /// Whether the write is already durable.
    private boolean isLogged;

    private DurableWrite(long offset, long length) {
        this.offset = offset;
        this.length = length;
    }

    /// Runs the write of a range of bytes, and its flush.
    public static void run(long offset, long length, IoAction<BlockException> writeAndFlush) throws BlockException {
        boolean _ = ScopedValue.where(CURRENT, new DurableWrite(offset, length)).call(() -> {
            writeAndFlush.run();
            return true;
        });
    }

    /// Returns the write that the calling thread executes, or null.
    public static @Nullable DurableWrite current() {
        return CURRENT.isBound() ? CURRENT.get() : null;
    }

    /// Records that a log has made the write durable.
    public void markLogged() {
        isLogged = true;
    }

    public boolean isLogged() {
        return isLogged;
    }

    /// Whether a request is the whole write, and not a piece of it.
    public boolean hasRange(long offset, long length) {
        return this.offset == offset && this.length == length;
    }
}
