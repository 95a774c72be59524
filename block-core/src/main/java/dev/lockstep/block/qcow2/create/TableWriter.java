package dev.lockstep.block.qcow2.create;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import java.nio.ByteBuffer;

/// Writes tables sequentially, in large requests.
public final class TableWriter {
    /// Large enough that a request's fixed costs do not matter.
    private static final int PIECE_BYTES = 1 << 20;

    private final Gate file;
    private final ByteBuffer piece = ByteBuffer.allocateDirect(PIECE_BYTES);
    private long pieceOffset;

    /// Writes from `offset` on.
    public TableWriter(Gate file, long offset) {
        this.file = file;
        this.pieceOffset = offset;
    }

    void put(long word) throws BlockException {
        if (piece.remaining() < Long.BYTES) {
            flush();
        }
        piece.putLong(word);
    }

    void put(ByteBuffer bytes) throws BlockException {
        if (piece.remaining() < bytes.remaining()) {
            flush();
        }
        if (bytes.remaining() > PIECE_BYTES) {
            int length = bytes.remaining();
            file.write(pieceOffset, bytes, WriteFlag.NONE);
            pieceOffset += length;
        } else {
            piece.put(bytes);
        }
    }

    /// Writes the L2 entries for consecutive, unshared clusters.
    ///
    /// @param first the index of the first host cluster
    /// @param allocated the subcluster allocation bits, for extended entries
    public void putMappings(Geometry geometry, long first, long count, long allocated) throws BlockException {
        putMappings(geometry, first, count, allocated, 0);
    }

    void putMappings(Geometry geometry, long first, long count, long allocated, long flags) throws BlockException {
        for (long cluster = first; cluster < first + count; cluster++) {
            put((cluster << geometry.clusterBits()) | L2Entry.COPIED | flags);
            if (geometry.extended()) {
                put(allocated);
            }
        }
    }

    /// Writes zeroes up to a position.
    public void zeroTo(long offset) throws BlockException {
        long bytes = offset - pieceOffset - piece.position();
        if (bytes <= piece.remaining()) {
            piece.put(new byte[(int) bytes]);
        } else {
            flush();
            file.zero(pieceOffset, offset - pieceOffset, WriteFlag.NONE);
            pieceOffset = offset;
        }
    }

    /// Writes the buffered bytes.
    public void flush() throws BlockException {
        int length = piece.flip().remaining();
        file.write(pieceOffset, piece, WriteFlag.NONE);
        pieceOffset += length;
        piece.clear();
    }
}
