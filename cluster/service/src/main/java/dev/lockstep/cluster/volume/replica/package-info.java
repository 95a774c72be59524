/// This host's replicas. One [VolumeWorker] for each volume brings the replica and the export to the state in the
/// catalog.
///
/// Snapshots, clones and guests take part through [ReplicaHooks].
@NullMarked
package dev.lockstep.cluster.volume.replica;

import org.jspecify.annotations.NullMarked;
