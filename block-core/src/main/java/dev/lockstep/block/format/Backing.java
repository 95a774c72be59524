package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An image's backing image, which supplies the unallocated ranges. It may have a different size, and
/// reads as zeroes past its end.
///
/// @param gate the edge to the backing image, or null if there is none
public record Backing(@Nullable Gate gate) {
    /// Returns the size of the backing image, or 0 if there is none.
    public long bytes() {
        return gate == null ? 0 : gate.size();
    }

    /// Fills the buffer from `offset` on.
    public void read(long offset, ByteBuffer target) throws BlockException {
        int end = target.limit();
        long there = bytes() - offset;
        if (gate != null && there > 0) {
            target.limit((int) Math.min(end, target.position() + there));
            gate.read(offset, target);
            target.limit(end);
        }
        Zeroes.put(target);
    }

    /// Fills the buffer if that is possible without blocking.
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        if (gate == null || offset >= gate.size()) {
            Zeroes.put(target);
            return true;
        }
        return offset <= gate.size() - target.remaining() && gate.readNow(offset, target);
    }

    /// Whether a range is known to read as zeroes, without blocking.
    public boolean readsAsZeroNow(long offset, long length) throws BlockException {
        long there = bytes() - offset;
        return gate == null || there <= 0 || gate.readsAsZeroNow(offset, Math.min(length, there));
    }

    /// Returns extents for at least the start of a range, with depths relative to the image above. A
    /// range past the end of a short backing image is a hole at that image's depth.
    public List<Extent> extents(long offset, long length) throws BlockException {
        if (gate == null || offset >= gate.size()) {
            return List.of(new Extent(offset, length, Extent.Kind.HOLE, gate == null ? 0 : 2));
        }
        return gate.extents(offset, Math.min(length, gate.size() - offset)).stream()
                .map(e -> new Extent(e.offset(), e.length(), e.kind(), below(e.depth())))
                .toList();
    }

    private static int below(int depth) {
        return depth == 0 ? 0 : depth + 1;
    }
}
