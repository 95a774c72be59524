package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Placing;

/// Decides whether the data that a copy has written counts as copied. Thread-safe.
///
/// A successful flush alone does not prove that. Linux reports a failed write-back only once, to any user of the
/// target, and a server that has restarted without its cache has nothing left to flush.
///
/// @hidden
public final class CopiedData {
    private final Gate target;
    private volatile long knownLosses;
    private volatile boolean hasFlushFailed;

    /// Called before the first write to the target.
    public CopiedData(Gate target) {
        this.target = target;
        knownLosses = losses(target, true);
    }

    /// Flushes the target. The data is durable if it [#isIntact] afterwards.
    public void flush() throws BlockException {
        try {
            target.flush();
        } catch (BlockException e) {
            hasFlushFailed = true;
            throw e;
        }
    }

    /// Flushes the target, and fails unless all data is durable.
    public void makeDurable() throws BlockException {
        flush();
        requireIntact();
    }

    /// Whether no write can have been lost. A loss below an image format counts until the image is reopened, because
    /// the format does not write its cached tables again.
    public boolean isIntact() {
        return !hasFlushFailed && losses(target, true) == knownLosses && losses(target, false) == 0;
    }

    public void requireIntact() throws BlockException {
        if (!isIntact()) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot complete the copy to %s: it may have lost writes in a failed flush or a reconnect."
                                    + " Check its storage, open it again and repeat the copy")
                            .formatted(target.description()));
        }
    }

    /// Forgets the losses so far, for a caller that then writes its data again.
    ///
    /// @throws BlockException if that cannot repair the target
    public void restart() throws BlockException {
        hasFlushFailed = false;
        knownLosses = losses(target, true);
        requireIntact();
    }

    /// Sums [Abortable#possibleLosses] of the nodes that an edge writes to. A quorum repairs its own children.
    ///
    /// @param all false to count only the nodes below an image format
    private static long losses(Gate edge, boolean all) {
        Node node = edge.node();
        if (node == null || node.bare() instanceof Redundant) {
            return 0;
        }
        long count = all && node.bare() instanceof Abortable remote ? remote.possibleLosses() : 0;
        for (var child : node.children().entrySet()) {
            if (!child.getKey().equals("backing")) {
                count += losses(child.getValue(), all || node.bare() instanceof Placing);
            }
        }
        return count;
    }
}
