package dev.lockstep.colo.machine;

import java.util.List;

/// The result of one step: the next state, and the actions to carry out in order after installing it.
public record Step(ReplicaState node, List<Action> actions) {
    public Step {
        actions = List.copyOf(actions);
    }
}
