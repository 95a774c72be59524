/// The devices of a primary.
///
/// The guest writes to a [dev.lockstep.colo.primary.PairDevice], which replicates to the attached peers. A
/// write is acknowledged when every in-sync disk has completed it. A peer stops counting only once its loss is stored
/// durably.
///
///     guest's gate
///        |
///     PairDevice        reads: local; writes, zeroes, trims and flushes: all
///        |        \
///     local gate   a gate for each peer ---- NBD ----> that secondary's target
///
/// Peers are attached and lost while the guest runs ([dev.lockstep.colo.primary.PeerSessions]). When a peer is lost,
/// its gate is failed, and the affected requests wait outside that gate for the state machine's decision
/// ([dev.lockstep.colo.machine.Acknowledgement]). Once a peer is attached, it receives every write, and
/// [dev.lockstep.colo.primary.ResyncTask] copies the out-of-sync blocks in the background.
@NullMarked
package dev.lockstep.colo.primary;

import org.jspecify.annotations.NullMarked;
