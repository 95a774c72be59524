package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.concat.Concatenation;
import java.util.ArrayList;
import java.util.List;

/// Builds one large sparse device from files that any file system can hold; ext4 limits a file to 16 TiB.
@SuppressWarnings("InvalidBlockTag")
public final class SplitFile {
    /// The size of each file but the last.
    public static final long PART_BYTES = 1L << 40;

    /// Opens or creates one of the files.
    public interface Parts {
        /// Returns file number `index`, which has `bytes` bytes.
        BlockDevice open(int index, long bytes) throws BlockException;
    }

    private SplitFile() {}

    /// Returns a device of `size` bytes, which closes its files when it is closed.
    public static BlockDevice open(long size, Parts parts) throws BlockException {
        List<BlockDevice> opened = new ArrayList<>();
        try {
            do {
                opened.add(parts.open(opened.size(), Math.min(PART_BYTES, size - opened.size() * PART_BYTES)));
            } while (opened.size() * PART_BYTES < size);
        } catch (BlockException e) {
            Concatenation.owning(opened).close();
            throw e;
        }
        return opened.size() == 1 ? opened.getFirst() : Concatenation.owning(opened);
    }
}
