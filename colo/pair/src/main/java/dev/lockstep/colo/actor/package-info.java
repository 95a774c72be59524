/// Runs a node's state machine.
///
/// The [Actor] handles one event at a time, stores records in order, polls the arbiter, and passes every other action
/// to an [Actor.Executor].
@NullMarked
package dev.lockstep.colo.actor;

import org.jspecify.annotations.NullMarked;
