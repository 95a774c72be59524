package dev.lockstep.colo.machine;

/// Thrown when a simulated history violates a safety rule.
final class Violation extends RuntimeException {
    private static final long serialVersionUID = 1L;

    Violation(String rule) {
        super(rule);
    }
}
