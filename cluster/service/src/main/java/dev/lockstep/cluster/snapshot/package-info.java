/// Takes, reads, reverts and deletes the snapshots of volumes. Their records are in `snapshot.record`.
///
/// The replicas store the data, and decide when a snapshot is taken. The catalog records which snapshots are
/// complete and which are deleted. A replica removes a snapshot only if it has a tombstone, so a catalog that has
/// lost a record costs no data.
///
/// Guests and mounts lie above. They freeze their file systems as a [Frozen], and [SnapshotGuests] adds what the
/// commands need of a guest.
@NullMarked
package dev.lockstep.cluster.snapshot;

import org.jspecify.annotations.NullMarked;
