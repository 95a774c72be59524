/// The hub of continuous protection: replicas of machines' disks, and every moment of them.
///
/// **The newest state** of a disk is an ordinary sparse image. Before a cluster of it is
/// overwritten, its old bytes go to the machine's **journal**, once between two moments. The
/// journal is a row of segments, each a file that began at a moment: it has what was overwritten
/// until the next one began. So a disk at some moment is, for each cluster, what the oldest segment
/// since then has of it, or the image.
///
/// A moment is forgotten by merging its segment with the one before, where the oldest bytes win, or
/// by deleting the first.
///
/// - [dev.lockstep.repagent.hub.JournalEntry] is the format of a segment's file,
///   [dev.lockstep.repagent.hub.OpenSegment] writes it, and
///   [dev.lockstep.repagent.hub.SealedSegment] reads it;
/// - [dev.lockstep.repagent.hub.Journal] is the row, [dev.lockstep.repagent.hub.MergedSegments] its sum;
/// - [dev.lockstep.repagent.hub.Replica] keeps the order on disk;
/// - [dev.lockstep.repagent.hub.PastDisk] is a disk of the past.
@NullMarked
package dev.lockstep.repagent.hub;

import org.jspecify.annotations.NullMarked;
