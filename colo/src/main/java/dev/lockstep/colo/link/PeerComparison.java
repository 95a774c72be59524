package dev.lockstep.colo.link;

import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.protocol.LinkProtocol;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/// A comparison of a peer's disks with this node's. It runs in the background, and outlasts the query that began it.
final class PeerComparison {
    /// How long a query waits. The state machine defers an operator's commands meanwhile.
    private static final long WAIT_SECONDS = 5;

    /// The peer's answer to that query.
    private final Message.Known subject;

    private final CompletableFuture<DiskContent> result;

    private PeerComparison(Message.Known subject, CompletableFuture<DiskContent> result) {
        this.subject = subject;
        this.result = result;
    }

    /// Returns the result for a peer whose data the operator has given up.
    static PeerComparison waived(Message.Known subject) {
        return new PeerComparison(subject, CompletableFuture.completedFuture(DiskContent.EXPENDABLE));
    }

    static PeerComparison start(
            Message.Known subject, Set<String> disks, PeerConnection.Host host, LinkProtocol.PieceReader peer) {
        CompletableFuture<DiskContent> result = new CompletableFuture<>();
        LinkProtocol.PieceReader untilCancelled = (disk, from, end) -> {
            if (result.isDone()) {
                throw new InterruptedIOException("the comparison was cancelled");
            }
            return peer.read(disk, from, end);
        };
        Thread.ofVirtual().name("colo-compare").start(() -> {
            try {
                boolean hasAll = true;
                for (String disk : disks) {
                    hasAll = hasAll && host.hasAllDataOf(disk, untilCancelled);
                }
                result.complete(hasAll ? DiskContent.EXPENDABLE : DiskContent.DATA);
            } catch (IOException | InterruptedException | RuntimeException e) {
                result.completeExceptionally(e);
            }
        });
        return new PeerComparison(subject, result);
    }

    /// Whether the result holds for a later answer: the peer has had no restart and no session since.
    boolean appliesTo(Message.Known known) {
        return known.incarnation().equals(subject.incarnation())
                && known.record().equals(subject.record())
                && !result.isCompletedExceptionally();
    }

    /// Waits briefly, and returns the result so far. A comparison that has failed proves nothing.
    DiskContent await() throws InterruptedException {
        try {
            return result.get(WAIT_SECONDS, TimeUnit.SECONDS);
        } catch (TimeoutException _) {
            return DiskContent.COMPARING;
        } catch (ExecutionException _) {
            return DiskContent.DATA;
        }
    }

    void cancel() {
        result.completeExceptionally(new InterruptedIOException());
    }
}
