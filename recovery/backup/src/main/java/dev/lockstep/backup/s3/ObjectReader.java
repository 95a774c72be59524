package dev.lockstep.backup.s3;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.PageCache;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.LinkedHashMap;
import java.util.Set;
/// Opens objects as read-only devices that read ranges. Thread-safe.
///
/// Tables and compressed clusters are read in small pieces that lie close together, so the devices share a cache.

public final class ObjectReader {
    private static final int BLOCK_BYTES = 256 << 10;
    private static final int CACHED_BLOCKS = 64;

    private record Block(String key, String etag, long offset) {}

    private final Bucket bucket;

    /// The least recently used block is first. Guarded by itself.
    private final LinkedHashMap<Block, byte[]> cache = new LinkedHashMap<>(CACHED_BLOCKS, 1, true);

    public ObjectReader(Bucket bucket) {
        this.bucket = bucket;
    }

    /// Opens an object, or throws a [NoSuchFileException].
    public BlockDevice open(String key) throws IOException {
        Bucket.Stat stat = bucket.stat(key);
        if (stat == null) {
            throw new NoSuchFileException(bucket.describe(key));
        }
        return new ObjectDevice(key, stat);
    }

    private final class ObjectDevice implements BlockDevice {
        private final String key;
        private final Bucket.Stat stat;

        ObjectDevice(String key, Bucket.Stat stat) {
            this.key = key;
            this.stat = stat;
        }

        @Override
        public String description() {
            return bucket.describe(key);
        }

        @Override
        public long size() {
            return stat.bytes();
        }

        @Override
        public Capabilities capabilities() {
            return Capabilities.FULL.asReadOnly();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            try {
                if (target.remaining() >= BLOCK_BYTES / 2 || PageCache.isBypassed()) {
                    target.put(bucket.read(key, stat.etag(), offset, target.remaining()));
                }
                for (long at = offset; target.hasRemaining(); ) {
                    int within = (int) (at % BLOCK_BYTES);
                    int length = Math.min(target.remaining(), BLOCK_BYTES - within);
                    target.put(block(new Block(key, stat.etag(), at - within)), within, length);
                    at += length;
                }
            } catch (IOException e) {
                throw new BlockException(BlockException.Kind.IO, FileErrors.describe(e), e);
            }
        }

        private byte[] block(Block block) throws IOException {
            byte[] bytes;
            synchronized (cache) {
                bytes = cache.get(block);
            }
            if (bytes == null) {
                bytes = bucket.read(
                        key, block.etag(), block.offset(), (int) Math.min(BLOCK_BYTES, size() - block.offset()));
                synchronized (cache) {
                    cache.put(block, bytes);
                    if (cache.size() > CACHED_BLOCKS) {
                        cache.pollFirstEntry();
                    }
                }
            }
            return bytes;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            throw new BlockException(BlockException.Kind.INVALID, description() + " is read-only");
        }
    }
}
