package dev.lockstep.colo.actor;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.ReplicaState;
import java.util.Optional;
import java.util.function.Predicate;

/// A running state machine, as the commands of a node use it. [Actor] runs one on threads, and a simulation on virtual
/// time. Thread-safe.
public interface MachineRunner {
    /// Returns the current state.
    ReplicaState node();

    /// Reads the monotonic clock of the machine's steps.
    default long nanos() {
        return System.nanoTime();
    }

    /// Queues an event. It never blocks.
    void post(Event event);

    /// Returns when the events that were posted before this call have been handled, or the node has ended.
    void awaitHandled();

    /// Waits until the state fulfils a condition, the node has ended, or the time-out has expired.
    ///
    /// @return whether the condition holds
    boolean await(Predicate<ReplicaState> condition, long timeoutNanos);

    /// Submits a command and waits for its outcome.
    ///
    /// @return why it was rejected; empty if it was carried out
    Optional<Refusal> submit(Order order) throws InterruptedException;

    /// Submits a command, waits for its outcome, and returns the text of its refusal; empty if it was carried out.
    default Optional<String> ask(Order order) throws InterruptedException {
        return submit(order).map(Refusal::reason);
    }

    boolean isEnded();
}
