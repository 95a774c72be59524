/// Snapshots of volumes and guests: their records in the catalog, their commands, and their read-only exports.
///
/// The replicas store the data, and decide when a snapshot is taken. The catalog records which snapshots are
/// complete and which are deleted. A replica removes a snapshot only if it has a tombstone, so a catalog that
/// has lost a record costs no data.
@NullMarked
package dev.lockstep.cluster.snapshot;

import org.jspecify.annotations.NullMarked;
