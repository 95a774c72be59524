package dev.lockstep.colo.integrity;

import java.nio.ByteBuffer;

/// What one drive holds in a block, in the 8 bytes that members exchange.
///
/// The stored CRC-32C would not do: it is the same for all versions of a block that ends with its own CRC-32C, as file
/// system metadata may.
///
/// @param bits the first 62 bits of the data's SHA-256, then a bit for "checked" and one for "readable"
public record BlockDigest(long bits) {
    static final int BYTES = Long.BYTES;

    /// A block that the drive cannot read, or that fails its stored checksum.
    static final BlockDigest UNREADABLE = new BlockDigest(0);

    private static final long READABLE = 1;
    private static final long CHECKED = 2;

    /// Returns the unchecked digest of the data from index 0 on, which is at most one block.
    static BlockDigest of(ByteBuffer data) {
        ByteBuffer sha256 = ByteBuffer.allocate(BlockChecksums.CHECKSUM_BYTES);
        BlockChecksums.compute(data, sha256);
        return new BlockDigest((sha256.getLong(0) & ~CHECKED) | READABLE);
    }

    BlockDigest asChecked() {
        return new BlockDigest(bits | CHECKED);
    }

    public boolean isReadable() {
        return (bits & READABLE) != 0;
    }

    /// Whether the data matches a stored checksum.
    boolean isChecked() {
        return (bits & CHECKED) != 0;
    }

    /// Returns a number that is the same for equal data.
    long content() {
        return bits | CHECKED;
    }

    boolean hasSameData(BlockDigest other) {
        return isReadable() && content() == other.content();
    }
}
