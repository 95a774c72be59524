/// What the pair's and the members' protocols share: the common state ([NodeState]), one step in progress
/// ([Transition]), and the operations that are the same in both. Only the state machine uses these types.
@NullMarked
package dev.lockstep.colo.machine.core;

import org.jspecify.annotations.NullMarked;
