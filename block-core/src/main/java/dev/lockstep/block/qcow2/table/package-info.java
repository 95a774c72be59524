/// The metadata of an open qcow2 image: mappings, refcounts, and writing both in a crash-safe order.
/// This package does not access guest data.
///
/// [Tables] combines the parts:
///
/// - [Mappings] holds the whole L1 table and a cache of L2 slices. A lookup takes no lock if the slice
///   is cached. Changes are made in memory.
/// - [Refcounts] allocates host clusters and counts references, also in memory.
/// - [Commit] writes the changes of both, with syncs between dependent writes, for all waiters at once.
/// - [Epochs] detects when no request can still be using an unmapped host cluster.
///
/// **Write order.** Refcount blocks; sync; the refcount table, if a block is new; sync; L2 slices;
/// sync; L1 entries, if a table is new; sync. The sync before the L2 slices also covers guest data,
/// which is written before its mapping changes in memory. Only then are the refcounts of unmapped
/// clusters decremented in memory, to be written by the next commit. After a crash, every reachable
/// cluster therefore has a refcount and valid contents, and at worst some clusters are leaked.
///
/// Whole L2 tables are dropped without being written: L1 entries; sync. That needs no I/O if they were never committed.
///
/// **Space.** A commit allocates nothing. The space of an L2 table ([TableSpace]), of a refcount block and of the
/// entries that point to them is reserved before they change in memory.
///
/// **Locks.** The locks of the mappings and of the refcounts are never held together. The first is
/// never held during I/O, and the second only while a refcount block is read or reserved, or the file grows.
@NullMarked
package dev.lockstep.block.qcow2.table;

import org.jspecify.annotations.NullMarked;
