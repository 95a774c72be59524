package dev.lockstep.backup;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Pool;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/// Collects the pieces of a new file into chunks, and hashes and uploads each chunk when it is complete. Every byte
/// is put exactly once. Thread-safe: the thread that completes a chunk processes it.
final class ChunkAssembler implements Closeable {
    private static final int CHUNK_BYTES = Checksum.CHUNK_BYTES;
    private static final int IDLE_BUFFERS = 32;

    /// Shared, because only the garbage collector frees a direct buffer.
    static final Pool<ByteBuffer> BUFFERS = new Pool<>(IDLE_BUFFERS, () -> CopyBuffers.allocate(CHUNK_BYTES), _ -> {});

    private record Chunk(ByteBuffer bytes, AtomicInteger filled) {}

    private final Upload upload;
    private final ScratchFile digests;
    private final Map<Long, Chunk> incomplete = new ConcurrentHashMap<>();

    ChunkAssembler(Upload upload, long bytesMax) throws IOException {
        this.upload = upload;
        digests = new ScratchFile(Math.ceilDiv(bytesMax, CHUNK_BYTES) * Checksum.DIGEST_BYTES);
    }

    /// Waits while the storage is too far behind. The caller must have put all that it has reserved.
    void awaitCapacity() throws IOException {
        upload.awaitCapacity();
    }

    /// Consumes the buffer's remaining bytes.
    void put(long offset, ByteBuffer source) throws IOException {
        for (long at = offset; source.hasRemaining(); ) {
            int within = (int) (at % CHUNK_BYTES);
            int length = Math.min(source.remaining(), CHUNK_BYTES - within);
            if (length == CHUNK_BYTES) {
                emit(at / CHUNK_BYTES, source.slice(source.position(), length));
            } else {
                Chunk chunk = incomplete.computeIfAbsent(
                        at / CHUNK_BYTES, _ -> new Chunk(BUFFERS.take().clear(), new AtomicInteger()));
                chunk.bytes().put(within, source, source.position(), length);
                if (chunk.filled().addAndGet(length) == CHUNK_BYTES) {
                    emitIncomplete(at / CHUNK_BYTES);
                }
            }
            source.position(source.position() + length);
            at += length;
        }
    }

    private void emitIncomplete(long index) throws IOException {
        Chunk chunk = Objects.requireNonNull(incomplete.remove(index));
        emit(index, chunk.bytes().slice(0, chunk.filled().get()));
        BUFFERS.giveBack(chunk.bytes());
    }

    private void emit(long index, ByteBuffer chunk) throws IOException {
        digests.write(index * Checksum.DIGEST_BYTES, ByteBuffer.wrap(Checksum.ofChunk(chunk)));
        upload.write(index * CHUNK_BYTES, chunk);
    }

    /// Processes the last chunk, and returns the file's checksum.
    String finish(long length) throws IOException {
        if (length % CHUNK_BYTES != 0) {
            emitIncomplete(length / CHUNK_BYTES);
        }
        if (!incomplete.isEmpty()) {
            throw new IllegalStateException("the image has gaps in the chunks " + incomplete.keySet());
        }
        return Checksum.ofDigests(digests, length);
    }

    @Override
    public void close() {
        digests.close();
    }
}
