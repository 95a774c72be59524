/// Undo journals: the storage of the hub's recovery points and of a replica's snapshots.
///
/// An image holds the current data. Before a cluster is overwritten for the first time since the last point in time,
/// its before-image goes to a **segment** file. To read a cluster at a point, take it from the oldest segment since
/// then that has it, or else from the image.
///
/// - [dev.lockstep.block.journal.JournalEntry] defines the segment format. [dev.lockstep.block.journal.OpenSegment]
///   writes it, and [dev.lockstep.block.journal.SealedSegment] reads it.
/// - [dev.lockstep.block.journal.PointInTimeView] reads a point, and [dev.lockstep.block.journal.SegmentMerger]
///   removes one.
/// - [dev.lockstep.block.journal.SnapshotDevice] is a filter that keeps the snapshots of an image.
@NullMarked
package dev.lockstep.block.journal;

import org.jspecify.annotations.NullMarked;
