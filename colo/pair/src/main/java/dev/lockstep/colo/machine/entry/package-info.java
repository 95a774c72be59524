/// The entry points of the state machine. [Machine] chooses a node's protocol, and `Conversion` turns the node of a
/// pair into a member. No other code knows both protocols.
@NullMarked
package dev.lockstep.colo.machine.entry;

import org.jspecify.annotations.NullMarked;
