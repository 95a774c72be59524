package dev.lockstep.colo.machine.core;

/// The party that waits for the outcome of an operation.
public sealed interface Requester {
    /// The node started the operation itself.
    Requester SELF = new Self();

    /// The node itself; the outcome is only logged.
    record Self() implements Requester {}

    /// An operator or a manager, by the number of the `OperatorCommand` event.
    record Operator(long request) implements Requester {}

    /// The peer, by the number of the `PeerRequest` event.
    record Peer(long call) implements Requester {}
}
