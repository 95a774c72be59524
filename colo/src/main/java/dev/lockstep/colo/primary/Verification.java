package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.colo.Side;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/// Compares the disks of a pair while the guest runs, for about a second at a time.
final class Verification {
    /// The unit of comparison. A guest's write to it waits meanwhile.
    private static final int PIECE_BYTES = 1 << 20;

    /// The unit in which ranges that are holes on both disks are skipped.
    private static final long SPAN_BYTES = 16 << 20;

    private static final long DURATION_NANOS = TimeUnit.SECONDS.toNanos(1);

    private final ResyncIo resyncIo;
    private final boolean repair;
    private final ByteBuffer ours = CopyBuffers.allocate(PIECE_BYTES);
    private final ByteBuffer theirs = CopyBuffers.allocate(PIECE_BYTES);
    private final List<Side.Range> differing = new ArrayList<>();

    /// @param repair whether to copy the ranges that differ to the peer
    Verification(ResyncIo resyncIo, boolean repair) {
        this.resyncIo = resyncIo;
        this.repair = repair;
    }

    /// Compares from an offset on.
    Side.Verified run(long from, long diskBytes) throws BlockException {
        long began = System.nanoTime();
        long at = from;
        while (at < diskBytes && System.nanoTime() - began < DURATION_NANOS) {
            long end = Math.min(diskBytes, at + SPAN_BYTES);
            if (!resyncIo.areBothZeroes(at, end - at)) {
                compare(at, end);
            }
            at = end;
        }
        return new Side.Verified(at, diskBytes, differing);
    }

    private void compare(long from, long end) throws BlockException {
        for (long at = from; at < end; at += PIECE_BYTES) {
            int length = (int) Math.min(PIECE_BYTES, end - at);
            if (!resyncIo.areEqual(
                    at, ours.clear().limit(length), theirs.clear().limit(length), repair)) {
                differing.add(new Side.Range(at, length));
            }
        }
    }
}
