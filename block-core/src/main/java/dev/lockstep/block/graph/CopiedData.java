package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Placing;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;

/// Decides whether the data that a copy has written counts as copied. Thread-safe.
///
/// A successful flush alone does not prove that. Linux reports a failed write-back only once, to any user of the
/// target, and a server that has restarted without its cache has nothing left to flush.
public final class CopiedData {
    /// The flush interval for a target that reconnects: half of the writes that it leaves unflushed.
    private static final int FLUSH_BYTES = 128 << 20;

    private final Gate target;
    private final AtomicLong copiedBytes = new AtomicLong();
    private boolean reconnects;
    private volatile long knownLosses;
    private volatile boolean hasFlushFailed;

    /// Called before the first write to the target.
    public CopiedData(Gate target) {
        this.target = target;
        remotes(target, true).forEach(remote -> reconnects |= remote.trackCopy());
        knownLosses = losses(true);
    }

    /// Makes a loss fail the target, for an image whose users would otherwise read the lost clusters.
    ///
    /// @return an action that ends this for later writes
    public Runnable failTargetOnLoss() {
        var remotes = remotes(target, true).toList();
        remotes.forEach(remote -> remote.requireVerifiedWrites(true));
        return () -> remotes.forEach(remote -> remote.requireVerifiedWrites(false));
    }

    /// Counts copied bytes, and flushes as often as the copy needs to outlast a reconnect.
    public void count(int bytes) throws BlockException {
        if (reconnects && copiedBytes.addAndGet(bytes) % FLUSH_BYTES < bytes) {
            flush();
        }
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
        return !hasFlushFailed && losses(true) == knownLosses && losses(false) == 0;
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
        knownLosses = losses(true);
        requireIntact();
    }

    private long losses(boolean all) {
        return remotes(target, all).mapToLong(Abortable::possibleLosses).sum();
    }

    /// Lists the remote nodes that an edge writes to. A quorum repairs its own children.
    ///
    /// @param all false for only the nodes below an image format
    private static Stream<Abortable> remotes(Gate edge, boolean all) {
        Node node = edge.node();
        if (node == null || node.bare() instanceof Redundant) {
            return Stream.empty();
        }
        Stream<Abortable> found = all && node.bare() instanceof Abortable remote ? Stream.of(remote) : Stream.empty();
        for (var child : node.children().entrySet()) {
            if (!child.getKey().equals("backing")) {
                found = Stream.concat(found, remotes(child.getValue(), all || node.bare() instanceof Placing));
            }
        }
        return found;
    }
}
