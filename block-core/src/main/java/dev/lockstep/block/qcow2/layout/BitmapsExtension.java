package dev.lockstep.block.qcow2.layout;

/// The header extension that locates the bitmap directory.
///
/// @param count the number of bitmaps, 1 to 65535
/// @param directoryBytes the directory's size
/// @param directoryOffset its file offset, a multiple of the cluster size
public record BitmapsExtension(int count, long directoryBytes, long directoryOffset) {
    /// QEMU's limit for one image.
    public static final int COUNT_MAX = 65535;

    /// Enough for the maximum number of entries of the maximum size: 24 bytes and a 1023-byte name, padded.
    public static final long DIRECTORY_BYTES_MAX = COUNT_MAX * 1048L;

    /// The length of the extension's data.
    static final int BYTES = 24;
}
