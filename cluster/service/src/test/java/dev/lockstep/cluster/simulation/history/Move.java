package dev.lockstep.cluster.simulation.history;

import dev.lockstep.runtime.Task;
import java.io.IOException;

/// One thing that may happen in a history. An [IOException] means that it was rejected or has failed, which is allowed.
///
/// @param weight how often it is chosen, relative to the others
/// @param opens whether it also takes turns at the start of a history, where no fault keeps it from its goal
record Move(String name, int weight, boolean opens, Task.Action action) {
    Move(String name, int weight, Task.Action action) {
        this(name, weight, false, action);
    }

    /// There is nothing to which the move applies, so it does not count.
    static final class Impossible extends IOException {
        private static final long serialVersionUID = 1;

        Impossible() {
            super("there is nothing to choose");
        }
    }
}
