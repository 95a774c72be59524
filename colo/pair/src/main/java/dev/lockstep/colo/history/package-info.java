/// A replica's snapshots, and their exchange between the members of a volume over their monitors.
///
/// [NodeJournal] keeps them.
///
/// Every member offers [dev.lockstep.colo.history.HistoryCommands] in either role. A member that lacks snapshots pulls
/// them with [dev.lockstep.colo.history.HistoryTransfer], and the primary compares all copies with
/// [dev.lockstep.colo.history.SnapshotVerification].
@NullMarked
package dev.lockstep.colo.history;

import org.jspecify.annotations.NullMarked;
