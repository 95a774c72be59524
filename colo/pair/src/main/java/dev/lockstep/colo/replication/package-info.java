/// Replicated writes.
///
/// The guest writes to a [PairDevice], which replicates to the attached peers. A write is acknowledged when every
/// in-sync disk has completed it. A peer stops counting only once its loss is stored durably.
///
///     guest's gate
///        |
///     PairDevice        reads: local; writes, zeroes, trims and flushes: all
///        |        \
///     local gate   a gate for each peer ---- NBD ----> that secondary's target
///
/// When a peer is lost, its gate is failed, and the affected requests wait outside that gate for the state machine's
/// decision ([dev.lockstep.colo.machine.Acknowledgement]).
@NullMarked
package dev.lockstep.colo.replication;

import org.jspecify.annotations.NullMarked;
