package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.util.function.IntPredicate;

/// The sector bitmap of a partially present block in a differencing disk.
///
/// @param bytes the sector size
/// @param own tests whether a sector is in this image; the others are in the parent
public record Sectors(int bytes, IntPredicate own) {
    /// Returns the block, merged with the parent's data.
    ///
    /// @param place the block's file offset
    /// @param offset the block's guest offset
    public byte[] unite(HostFile file, long place, Backing parent, long offset, long length) throws BlockException {
        byte[] contents = new byte[(int) length];
        parent.read(offset, ByteBuffer.wrap(contents));
        ByteBuffer here = ByteBuffer.allocate(contents.length);
        file.read(place, here);
        for (int sector = 0; sector < contents.length / bytes; sector++) {
            if (own.test(sector)) {
                file.requireStored(place + (long) sector * bytes, bytes);
                here.get(sector * bytes, contents, sector * bytes, bytes);
            }
        }
        return contents;
    }
}
