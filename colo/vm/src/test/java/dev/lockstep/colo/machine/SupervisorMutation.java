package dev.lockstep.colo.machine;

import dev.lockstep.colo.vm.Policy;
import dev.lockstep.colo.vm.Situation;

/// Mutation testing hooks that make a simulated supervisor deviate from the real one. The defaults change nothing.
interface SupervisorMutation extends Mutation {
    /// Returns a supervisor's next step.
    default Policy.Decision decide(Situation now) {
        return Policy.decide(now);
    }

    /// Whether the relay waits for the whole memory before it commits a checkpoint.
    default boolean waitsForMemory() {
        return true;
    }
}
