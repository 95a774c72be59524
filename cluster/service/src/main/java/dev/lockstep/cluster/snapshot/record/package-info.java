/// The catalog's records of snapshots, pins, clones and reverts, and what follows from them, without I/O.
///
/// [SnapshotIndex] looks them up, and [Copies] compares them with the hosts' reports. A guest's definition is
/// only a text here.
@NullMarked
package dev.lockstep.cluster.snapshot.record;

import org.jspecify.annotations.NullMarked;
