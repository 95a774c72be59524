package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The open changes of a [Graph]. Every call requires the graph's lock.
final class OpenChanges {
    private final List<Change> changes = new ArrayList<>();

    /// Signalled when a change ends.
    private final Condition ended;

    OpenChanges(ReentrantLock lock) {
        ended = lock.newCondition();
    }

    void begin(Change change) {
        changes.add(change);
    }

    void end(Change change) {
        changes.remove(change);
        ended.signalAll();
    }

    /// Whether the calling thread is changing the graph.
    boolean isOwnedByCaller() {
        return changes.stream().anyMatch(Change::isOwnedByCaller);
    }

    /// Whether the calling thread is replacing this node with one of the same name.
    boolean isSucceeded(Node node) {
        return changes.stream().anyMatch(change -> change.isOwnedByCaller() && change.succeeds(node));
    }

    /// Adds a node to all changes of the calling thread, which may be nested.
    void reserveToo(Node node) {
        changes.stream()
                .filter(Change::isOwnedByCaller)
                .forEach(change -> change.reserved().add(node));
    }

    /// Waits until no other thread has reserved any of the nodes.
    ///
    /// @param deadline a value of [System#nanoTime]
    void awaitOthers(Supplier<Set<Node>> wanted, long deadline) throws BlockException {
        await(() -> changedByOthers(wanted.get(), false), deadline);
    }

    /// Waits until no other thread has reserved any of the nodes or is reopening a parent of one.
    ///
    /// @param deadline a value of [System#nanoTime]
    void awaitOthersAbove(Supplier<Set<Node>> wanted, long deadline) throws BlockException {
        await(() -> changedByOthers(wanted.get(), true), deadline);
    }

    private void await(Supplier<@Nullable Node> conflict, long deadline) throws BlockException {
        boolean interrupted = false;
        try {
            for (Node busy = conflict.get(); busy != null; busy = conflict.get()) {
                long left = deadline - System.nanoTime();
                if (left <= 0) {
                    throw new BlockException(
                            Kind.TIMEOUT,
                            "node '%s' is being changed by another command: try again".formatted(busy.name()));
                }
                try {
                    long _ = ended.awaitNanos(left);
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private @Nullable Node changedByOthers(Set<Node> wanted, boolean withDetached) {
        return changes.stream()
                .filter(change -> !change.isOwnedByCaller())
                .flatMap(change -> Stream.concat(
                        change.reserved().stream(), withDetached ? change.detached().stream() : Stream.empty()))
                .filter(wanted::contains)
                .findFirst()
                .orElse(null);
    }
}
