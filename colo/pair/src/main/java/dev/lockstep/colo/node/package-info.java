/// The runtime of one node of a pair, in either role.
///
/// [ReplicaNode] is the entry point, configured by [NodeOptions]. Its listeners, its monitor and its disks
/// live as long as the process. `NodeExecutor` carries out the actions of the state machine on a `DataPath`,
/// which is rebuilt when a primary is demoted or a disk grows:
///
///     client -> Volume -> block graph -> GuestGate -> ServingFilter -> PairDevice -> WatchedDisk -> disk
///                  \                                                      \
///                   forwarded to the primary                               replicated to the secondary
///
/// [NodeHost] runs many nodes in one process, which share its listeners.
@NullMarked
package dev.lockstep.colo.node;

import org.jspecify.annotations.NullMarked;
