/// The state machine of a replicated volume: every replication decision, as pure functions without I/O.
///
/// [Machine#step] takes a [ReplicaState], an [Event] and a [StepInput], and returns the next state and
/// a list of [Action]s. The runtime carries the actions out and reports their outcomes as events. The
/// simulation steps up to six machines in the same way and checks the safety rules after every step.
///
/// Read in this order:
///
/// - [State], [DiskState] and [Role]: where a node can be;
/// - [DurableRecord] and [Standing]: what survives a restart;
/// - [StartDecision] and [JoinDecision]: what follows from one stored record, and from two;
/// - [Acknowledgement]: when a write may be acknowledged;
/// - [Machine], which passes each event to the class of one operation, such as `Joining`, `Checkpoint`,
///   `Leaving`, `Promotion`, `Demotion` and `RoleNegotiation`, or else to `PrimarySide` or `SecondarySide`;
/// - `RolePolicy`: the only differences between `colo node` and a node with a fixed role.
///
/// A volume with a [Membership] record has a third policy, `MemberRole`. Its secondaries use the classes above,
/// and these replace the rest:
///
/// - `InSyncSet`: when writes wait, and when a member leaves or enters the set of those that may be promoted;
/// - `MembershipUpdates`: the compare-and-swap of the record, and each node's copy of it;
/// - `Election`: when a secondary claims the primary role;
/// - `MemberPrimary`, with a `MemberSession` for each member, and `MemberLeaving`;
/// - `Sweep`: when the marks of the write-intent bitmaps are cleared;
/// - `Conversion`: how a running pair gets a record.
///
/// Three rules carry the rest. A record is durable before a node acts on it. A new generation begins
/// whenever a disk starts a history that its peer may not share. Every request to the peer carries a
/// session, a generation or an epoch, so that a late one is rejected.
@NullMarked
package dev.lockstep.colo.machine;

import org.jspecify.annotations.NullMarked;
