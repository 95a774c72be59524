/// Scheduled backups of volumes and guests, and their restore into a cluster.
///
/// A run copies a snapshot into the repository of its volume or guest, and keeps that snapshot as the base of the
/// next increment. Snapshots survive failovers and moves, so any host can continue the chain.
@NullMarked
package dev.lockstep.cluster.backup;

import org.jspecify.annotations.NullMarked;
