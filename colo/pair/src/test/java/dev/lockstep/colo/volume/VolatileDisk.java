package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.IntPredicate;

/// A raw image with a write cache that outlives the process, as the page cache does. Writes reach the file at
/// once, and a loss of the cache puts the flushed content back. Thread-safe.
final class VolatileDisk {
    static final int BLOCK_BYTES = 4096;

    private final Path file;

    /// The flushed content of the blocks that have been written since.
    private final Map<Integer, ByteBuffer> flushed = new TreeMap<>();

    private boolean writeBackFails;
    private boolean unreadable;
    private Kind writeBackError = Kind.IO;
    private int syncs;

    VolatileDisk(Path file, int bytes) throws IOException {
        this.file = Files.write(file, new byte[bytes]);
    }

    Path file() {
        return file;
    }

    /// Loses the unflushed writes to some blocks, and keeps the others durably.
    synchronized void loseCache(IntPredicate lost) throws IOException {
        // A node takes a changed modification time for a replaced disk.
        FileTime modified = Files.getLastModifiedTime(file);
        try (FileChannel channel = FileChannel.open(file, StandardOpenOption.WRITE)) {
            for (Map.Entry<Integer, ByteBuffer> block : flushed.entrySet()) {
                if (lost.test(block.getKey())) {
                    channel.write(block.getValue(), (long) block.getKey() * BLOCK_BYTES);
                }
            }
        }
        Files.setLastModifiedTime(file, modified);
        flushed.clear();
    }

    synchronized void truncate() throws IOException {
        Files.write(file, new byte[0]);
        flushed.clear();
    }

    /// Sets whether flushes and writes with FUA fail. A failed flush drops the cache.
    synchronized void setWriteBackFails(boolean fails) {
        writeBackFails = fails;
        unreadable &= fails;
    }

    synchronized void setWriteBackError(Kind kind) {
        writeBackError = kind;
    }

    /// Returns the number of successful flushes.
    synchronized int syncs() {
        return syncs;
    }

    /// Runs a task while all requests to the disk wait.
    synchronized void holdDuring(Runnable task) {
        task.run();
    }

    /// Returns the device through which a node uses the image.
    Gate decorate(Gate image) {
        return new Gate(new Device(image));
    }

    private interface Change {
        void run() throws BlockException;
    }

    private final class Device extends FilterDevice {
        Device(Gate image) {
            super(image);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            change(offset, source.remaining(), flags, () -> child.write(offset, source, WriteFlag.NONE));
        }

        /// Fails after a failed write-back, as a file does for the ranges that it may have lost.
        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            synchronized (VolatileDisk.this) {
                if (unreadable) {
                    throw new BlockException(Kind.IO, file + ": a write-back has failed");
                }
                child.read(offset, target);
            }
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            read(offset, target);
            return true;
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            write(offset, source, WriteFlag.NONE);
            return true;
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            change(offset, length, flags, () -> child.zero(offset, length, WriteFlag.NONE));
        }

        private void change(long offset, long length, Set<WriteFlag> flags, Change change) throws BlockException {
            synchronized (VolatileDisk.this) {
                boolean durable = flags.contains(WriteFlag.FUA);
                if (durable && writeBackFails) {
                    flush();
                }
                for (int block = (int) (offset / BLOCK_BYTES); (long) block * BLOCK_BYTES < offset + length; block++) {
                    if (durable) {
                        flushed.remove(block);
                    } else if (!flushed.containsKey(block)) {
                        flushed.put(block, content(block));
                    }
                }
                change.run();
            }
        }

        private ByteBuffer content(int block) throws BlockException {
            ByteBuffer bytes = ByteBuffer.allocate(BLOCK_BYTES);
            try (FileChannel channel = FileChannel.open(file)) {
                channel.read(bytes, (long) block * BLOCK_BYTES);
            } catch (IOException e) {
                throw new BlockException(Kind.IO, "cannot read " + file, e);
            }
            return bytes.flip();
        }

        @Override
        public void flush() throws BlockException {
            synchronized (VolatileDisk.this) {
                if (writeBackFails) {
                    unreadable = true;
                    // A member's checksums lie below this device and do not see the failure. They would take a direct
                    // change of the file for damage.
                    for (Map.Entry<Integer, ByteBuffer> block : flushed.entrySet()) {
                        child.write(
                                (long) block.getKey() * BLOCK_BYTES,
                                block.getValue().duplicate(),
                                WriteFlag.NONE);
                    }
                    flushed.clear();
                    throw new BlockException(writeBackError, file + ": the write-back has failed");
                }
                syncs++;
                flushed.clear();
            }
        }
    }
}
