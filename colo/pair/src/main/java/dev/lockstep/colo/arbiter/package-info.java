/// Decides which node of a pair may continue without its peer, and so prevents split brain.
///
/// An [Arbiter] stores the last [dev.lockstep.colo.machine.Claim] that it granted for a pair.
/// [EtcdArbiter] keeps that in etcd, together with a lease that shows whether the primary is alive.
/// A volume with members uses a [MembershipStore] instead. Both reach etcd through an [ArbiterClient].
@NullMarked
package dev.lockstep.colo.arbiter;

import org.jspecify.annotations.NullMarked;
