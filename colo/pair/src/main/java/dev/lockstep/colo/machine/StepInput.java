package dev.lockstep.colo.machine;

/// The values that a step needs from outside: a monotonic clock reading in nanoseconds and one random number.
public record StepInput(long nanos, Nonce random) {}
