package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The results of one request that was sent to all children in parallel.
///
/// @param children the children that received it
/// @param failures each child's error, or null if it succeeded
record Ballot(List<QuorumChild> children, List<@Nullable BlockException> failures) {
    /// The request to run on one child.
    interface Vote {
        void cast(int index, QuorumChild child) throws BlockException;
    }

    /// Runs the request on all children and waits for them. The first child uses the calling
    /// thread, and the others virtual threads.
    static Ballot hold(List<QuorumChild> children, Vote vote) {
        List<@Nullable BlockException> failures = new ArrayList<>(Collections.nCopies(children.size(), null));
        List<Thread> others = new ArrayList<>();
        for (int index = 1; index < children.size(); index++) {
            int number = index;
            others.add(Thread.startVirtualThread(() -> failures.set(number, cast(vote, number, children.get(number)))));
        }
        failures.set(0, cast(vote, 0, children.getFirst()));
        others.forEach(Ballot::joinUninterruptibly);
        return new Ballot(children, failures);
    }

    boolean failed(int index) {
        return failures.get(index) != null;
    }

    long successes() {
        return failures.stream().filter(failure -> failure == null).count();
    }

    /// Whether a child that serves reads has succeeded.
    boolean isReadable() {
        for (int index = 0; index < children.size(); index++) {
            if (!failed(index) && !children.get(index).gate().isWriteOnly()) {
                return true;
            }
        }
        return false;
    }

    /// Returns the first error of the most frequent kind.
    BlockException mostCommonFailure() {
        Map<Kind, Integer> counts = new EnumMap<>(Kind.class);
        BlockException found = null;
        for (BlockException failure : failures) {
            if (failure != null) {
                counts.merge(failure.kind(), 1, Integer::sum);
            }
        }
        for (BlockException failure : failures) {
            if (failure != null && (found == null || votes(counts, failure) > votes(counts, found))) {
                found = failure;
            }
        }
        return found == null ? new BlockException(Kind.IO, "all children of the quorum are write-only") : found;
    }

    private static int votes(Map<Kind, Integer> counts, BlockException failure) {
        return counts.getOrDefault(failure.kind(), 0);
    }

    /// Treats an unexpected exception as a failure of that child.
    private static @Nullable BlockException cast(Vote vote, int index, QuorumChild child) {
        try {
            vote.cast(index, child);
            return null;
        } catch (BlockException e) {
            return e;
        } catch (RuntimeException | Error e) {
            return new BlockException(Kind.IO, child.node() + ": " + e, e);
        }
    }

    private static void joinUninterruptibly(Thread thread) {
        boolean interrupted = false;
        while (true) {
            try {
                thread.join();
                break;
            } catch (InterruptedException e) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
