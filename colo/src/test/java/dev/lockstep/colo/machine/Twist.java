package dev.lockstep.colo.machine;

/// Hooks that make a simulated daemon deviate from the real one. The defaults change nothing.
interface Twist {
    /// The faithful daemon.
    Twist NONE = new Twist() {};

    /// What its machine takes its settings for.
    default Settings settings(Settings told) {
        return told;
    }

    /// What is done with a step before it is carried out.
    default Step after(ReplicaState before, Step step) {
        return step;
    }

    /// What reaches the machine in place of an event.
    default Event before(ReplicaState node, Event event) {
        return event;
    }

    /// When writes are acknowledged.
    default Acknowledgement rule(ReplicaState node) {
        return Acknowledgement.of(node);
    }

    /// Whether a session that is over is kept out.
    default boolean fences() {
        return true;
    }

    /// Whether a primary may answer a read.
    default boolean mayRead(ReplicaState node, long nanos) {
        return node.mayRead(nanos);
    }

    /// Whether a primary drops the requests of a write channel that has been replaced.
    default boolean fencesWriters() {
        return true;
    }

    /// Whether a drain waits.
    default boolean drains() {
        return true;
    }

    /// Whether a full copy copies anything.
    default boolean copies() {
        return true;
    }

    /// Whether the log says what is about to be written.
    default boolean marks() {
        return true;
    }

    /// Whether a stored record survives a crash that follows.
    default boolean syncsStores() {
        return true;
    }
}
