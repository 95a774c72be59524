package dev.lockstep.it;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Path;

/// Damages a file behind the back of the program that uses it.
public final class Rot {
    /// The generator polynomial of CRC-32C. Adding it to data leaves the checksum as it is.
    private static final byte[] POLYNOMIAL = {(byte) 0xf1, 0x76, (byte) 0xec, 0x05, 0x01};

    private Rot() {}

    /// Changes a byte, so that its block fails its checksum.
    public static void flip(Path file, long offset) throws IOException {
        xor(file, offset, new byte[] {0x55});
    }

    /// Changes a block so that it still matches its checksum, like one whose drive has dropped a write of both.
    public static void keepingChecksum(Path file, long offset) throws IOException {
        xor(file, offset, POLYNOMIAL);
    }

    private static void xor(Path file, long offset, byte[] mask) throws IOException {
        try (var open = new RandomAccessFile(file.toFile(), "rw")) {
            byte[] data = new byte[mask.length];
            open.seek(offset);
            open.readFully(data);
            for (int index = 0; index < mask.length; index++) {
                data[index] ^= mask[index];
            }
            open.seek(offset);
            open.write(data);
        }
    }
}
