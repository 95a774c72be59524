package dev.lockstep.colo.link;

import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;

/// A comparison of a peer's disks with this node's. It runs in the background, and outlasts the query that began it.
///
/// @param subject the peer's answer to that query
/// @param isVoid whether it has been cancelled or has failed
record PeerComparison(Message.Known subject, Task<DiskContent> task, AtomicBoolean isVoid) {
    /// How long a query waits. The state machine defers an operator's commands meanwhile.
    private static final Duration WAIT = Duration.ofSeconds(5);

    /// Returns the result for a peer whose data the operator has given up.
    static PeerComparison waived(Message.Known subject) {
        return new PeerComparison(
                subject, Task.start("colo-compare", () -> DiskContent.EXPENDABLE), new AtomicBoolean());
    }

    static PeerComparison start(
            Message.Known subject, Set<String> disks, PeerConnection.Host host, LinkProtocol.PieceReader peer) {
        AtomicBoolean isVoid = new AtomicBoolean();
        LinkProtocol.PieceReader untilCancelled = (disk, from, end) -> {
            if (isVoid.get()) {
                throw new InterruptedIOException("the comparison was cancelled");
            }
            return peer.read(disk, from, end);
        };
        Task<DiskContent> task = Task.start("colo-compare", () -> {
            try {
                for (String disk : disks) {
                    if (!host.hasAllDataOf(disk, untilCancelled)) {
                        return DiskContent.DATA;
                    }
                }
                return DiskContent.EXPENDABLE;
            } catch (IOException | RuntimeException _) {
                // A comparison that has failed proves nothing, and the next query repeats it.
                isVoid.set(true);
                return DiskContent.DATA;
            }
        });
        return new PeerComparison(subject, task, isVoid);
    }

    /// Whether the result holds for a later answer: the peer has had no restart and no session since.
    boolean appliesTo(Message.Known known) {
        return known.incarnation().equals(subject.incarnation())
                && known.record().equals(subject.record())
                && !isVoid.get();
    }

    /// Waits briefly, and returns the result so far.
    DiskContent await() throws IOException, InterruptedException {
        return task.join(WAIT) ? task.await() : DiskContent.COMPARING;
    }

    void cancel() {
        isVoid.set(true);
    }
}
