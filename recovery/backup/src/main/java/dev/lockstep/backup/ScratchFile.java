package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Units;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;

/// A sparse temporary file without a name, for data that would otherwise take memory. Thread-safe.
final class ScratchFile implements Closeable {
    private final FileDevice file;
    private final Gate gate;

    ScratchFile(long bytes) throws IOException {
        this(Path.of(System.getProperty("java.io.tmpdir")), bytes);
    }

    ScratchFile(Path directory, long bytes) throws IOException {
        Path path;
        try {
            path = Files.createTempFile(directory, "lockstep-backup-", ".tmp");
        } catch (IOException e) {
            throw new IOException("cannot create a temporary file: " + FileErrors.describe(e), e);
        }
        try {
            file = FileDevice.open(FileOptions.of(path).with(FileOptions.Locking.OFF));
        } finally {
            Files.delete(path);
        }
        gate = new Gate(file);
        try {
            gate.resize(Math.ceilDiv(bytes, Units.SECTOR_BYTES) * Units.SECTOR_BYTES);
        } catch (BlockException e) {
            file.close();
            throw e;
        }
    }

    Gate gate() {
        return gate;
    }

    void write(long offset, ByteBuffer source) throws BlockException {
        gate.write(offset, source, WriteFlag.NONE);
    }

    /// Fills the buffer, and returns it flipped. What was never written reads as zeroes.
    ByteBuffer read(long offset, ByteBuffer target) throws BlockException {
        gate.read(offset, target);
        return target.flip();
    }

    /// Waits for the requests in flight. Later ones fail.
    @Override
    public void close() {
        gate.fail(new BlockException(BlockException.Kind.GONE, "the backup has ended"));
        gate.drain();
        BlockDevice discarded = file;
        try {
            discarded.close();
        } catch (BlockException _) {
            // The contents are no longer needed.
        }
    }
}
