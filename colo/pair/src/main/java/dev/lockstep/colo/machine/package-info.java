/// The state machine of a replicated volume, as pure functions without I/O. It decides on roles, sessions, members and
/// which disks must complete a write. The runtime decides what a resync copies, and how a write on full disks ends.
///
/// `Machine.step` takes a [ReplicaState], an [Event] and a [StepInput], and returns the next state and
/// a list of [Action]s. The runtime carries the actions out and reports their outcomes as events. The
/// simulation steps up to six machines in the same way and checks the safety rules after every step.
///
/// This package has the types that the runtime and the machine exchange. Read in this order:
///
/// - [State], [DiskState] and [Role]: where a node can be;
/// - [DurableRecord] and [Standing]: what survives a restart;
/// - [StartDecision] and [JoinDecision]: what follows from one stored record, and from two;
/// - [Acknowledgement]: when a write may be acknowledged;
/// - the packages `entry`, `core`, and the two protocols, `pair` and `members`.
///
/// Three rules carry the rest. A record is durable before a node acts on it. A new generation begins
/// whenever a disk starts a history that its peer may not share. Every request to the peer carries a
/// session, a generation or an epoch, so that a late one is rejected.
@NullMarked
package dev.lockstep.colo.machine;

import org.jspecify.annotations.NullMarked;
