package dev.lockstep.backup;

import dev.lockstep.block.Digests;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.util.HexFormat;

/// The checksums of images.
///
/// A new image has the SHA-256 of the SHA-256s of its chunks. Unlike that of the whole file, it can be computed while
/// the image is written, although the header comes last.
final class Checksum {
    static final int CHUNK_BYTES = 1 << 20;
    static final int DIGEST_BYTES = 32;

    /// Large enough to hide the latency of an S3 request.
    private static final int READ_BYTES = 8 * CHUNK_BYTES;

    private Checksum() {}

    /// Returns the SHA-256 of a buffer's remaining bytes, and leaves its position.
    static byte[] ofChunk(ByteBuffer chunk) {
        MessageDigest digest = Digests.sha256();
        digest.update(chunk.duplicate());
        return digest.digest();
    }

    /// Returns the checksum of a file from the digests of its chunks, in hexadecimal.
    static String ofDigests(ScratchFile digests, long fileBytes) throws IOException {
        MessageDigest digest = Digests.sha256();
        ByteBuffer buffer = ByteBuffer.allocate(64 << 10);
        long total = Math.ceilDiv(fileBytes, CHUNK_BYTES) * DIGEST_BYTES;
        for (long at = 0; at < total; at += buffer.capacity()) {
            digest.update(digests.read(at, buffer.clear().limit((int) Math.min(buffer.capacity(), total - at))));
        }
        return HexFormat.of().formatHex(digest.digest());
    }

    /// Reads a file, and returns whether it has the checksum of its entry in the manifest.
    static boolean matches(Gate file, Manifest.Image expected) throws IOException, InterruptedException {
        MessageDigest digest = Digests.sha256();
        ByteBuffer buffer = ByteBuffer.allocate((int) Math.min(READ_BYTES, file.size()));
        for (long offset = 0; offset < file.size(); offset += READ_BYTES) {
            file.read(offset, buffer.clear().limit((int) Math.min(READ_BYTES, file.size() - offset)));
            for (int at = 0; at < buffer.limit(); at += CHUNK_BYTES) {
                ByteBuffer chunk = buffer.slice(at, Math.min(CHUNK_BYTES, buffer.limit() - at));
                digest.update(expected.chunked() ? ByteBuffer.wrap(ofChunk(chunk)) : chunk);
            }
            Interruption.check();
        }
        return HexFormat.of().formatHex(digest.digest()).equals(expected.sha256());
    }
}
