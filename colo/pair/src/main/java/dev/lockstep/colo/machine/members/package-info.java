/// The protocol of a volume with a membership record. New features are built here, and not for pairs.
///
/// [MemberTransition] passes each event to one of these:
///
/// - `InSyncSet`: when writes wait, and when a member leaves or enters the set of those that may be promoted;
/// - `MembershipUpdates`: the compare-and-swap of the record, and each node's copy of it;
/// - `Election` and `MemberPromotion`: when and how a secondary takes the primary role;
/// - `MemberPrimary`, with a `MemberSession` for each member, and `MemberLeaving`;
/// - `MemberSecondary` and `MemberAcceptance`;
/// - `Sweep`: when the marks of the write-intent bitmaps are cleared;
/// - `Snapshots`: their creation, copy and deletion, and `Revert`.
@NullMarked
package dev.lockstep.colo.machine.members;

import org.jspecify.annotations.NullMarked;
