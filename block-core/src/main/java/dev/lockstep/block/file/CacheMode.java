package dev.lockstep.block.file;

/// How a file is cached on the host. The names are those of QEMU's `cache=`.
public enum CacheMode {
    /// Buffered I/O; durable after a flush.
    WRITEBACK(false, false),
    /// Direct I/O (`O_DIRECT`); durable after a flush, because the drive has its own cache.
    NONE(true, false),
    /// Buffered I/O; every write is durable when it returns.
    WRITETHROUGH(false, true),
    /// Direct I/O; every write is durable when it returns.
    DIRECTSYNC(true, true),
    /// Buffered I/O; flushes are ignored. A host crash may lose any write.
    UNSAFE(false, false);

    private final boolean direct;
    private final boolean writeThrough;

    CacheMode(boolean direct, boolean writeThrough) {
        this.direct = direct;
        this.writeThrough = writeThrough;
    }

    /// Returns whether the mode uses direct I/O.
    public boolean direct() {
        return direct;
    }

    /// Whether every write is durable when it returns.
    public boolean writeThrough() {
        return writeThrough;
    }
}
