/// The protocol of a pair: two nodes, with an optional arbiter and optional checkpoints.
///
/// [PairTransition] passes each event to the class of one operation, such as `Joining`, `Checkpoint`, `Leaving`,
/// `Promotion`, `PairDemotion` and `RoleNegotiation`, or else to `PrimarySide` or `SecondarySide`. `RolePolicy` holds
/// the only differences between `colo node` and a node with a fixed role.
@NullMarked
package dev.lockstep.colo.machine.pair;

import org.jspecify.annotations.NullMarked;
