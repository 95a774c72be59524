/// The role of the primary.
///
/// [PrimaryExecutor] carries out the state machine's actions with the parts in `colo.replication`, `colo.resync` and
/// `colo.verify`. `PeerSessions` attaches peers while the guest runs. An attached peer receives every write, and a
/// resync copies the out-of-sync blocks in the background.
@NullMarked
package dev.lockstep.colo.primary;

import org.jspecify.annotations.NullMarked;
