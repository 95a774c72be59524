package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import java.util.zip.DataFormatException;
import java.util.zip.Inflater;

/// Decompresses deflated blocks.
public final class Deflated {
    private Deflated() {}

    /// Returns the contents of a block.
    ///
    /// @param bare whether the stream has no zlib header and checksum
    /// @param bytes the block size; the last block of a VMDK may be shorter, and is padded with zeroes
    /// @throws BlockException with `CORRUPT` if it cannot be decompressed
    public static byte[] read(byte[] packed, boolean bare, int bytes, HostFile file, long block) throws BlockException {
        byte[] contents = new byte[bytes];
        Inflater inflater = new Inflater(bare);
        try {
            inflater.setInput(packed);
            int done = 0;
            while (done < bytes && !inflater.finished()) {
                int more = inflater.inflate(contents, done, bytes - done);
                if (more == 0 && !inflater.finished()) {
                    throw new DataFormatException("the stream ends too early");
                }
                done += more;
            }
            // The Adler-32 checksum is verified only at the end of the stream. Without one, the zeroes after the end
            // of a file can decode as data.
            if (!inflater.finished() && (inflater.inflate(new byte[1]) > 0 || !inflater.finished())) {
                throw new DataFormatException("the stream does not end with the block");
            }
            if (bare && done < bytes) {
                throw new DataFormatException("the stream ends too early");
            }
            return contents;
        } catch (DataFormatException e) {
            throw file.corrupt("block %d cannot be decompressed: %s".formatted(block, e.getMessage()));
        } finally {
            inflater.end();
        }
    }
}
