/// The lowest layer of the hub: the replicas, their recovery points and the retention of these.
///
/// The newest state of a disk is a sparse raw image with a checksum file. Before a cluster is overwritten for the
/// first time since the last recovery point, its before-image goes to the machine's undo **journal**. The journal
/// is a sequence of **segments**, each a file that starts at a recovery point. To read a cluster at a recovery
/// point, the hub takes it from the oldest segment since then that has it, or else from the image.
///
/// A recovery point is removed by merging its segment into the previous one, or by deleting the first segment.
///
/// - [dev.lockstep.block.journal.JournalEntry] defines the segment format. [dev.lockstep.block.journal.OpenSegment]
///   writes it, and [dev.lockstep.block.journal.SealedSegment] reads it.
/// - [dev.lockstep.repagent.hub.storage.Replica] orders the writes to the [dev.lockstep.repagent.hub.storage.Journal]
/// and the
///   [dev.lockstep.repagent.hub.storage.ReplicaImage]s.
/// - [dev.lockstep.block.journal.PointInTimeView] reads a recovery point.
@NullMarked
package dev.lockstep.repagent.hub.storage;

import org.jspecify.annotations.NullMarked;
