/// The block graph: nodes, the edges between them, and changes under I/O.
///
/// Every edge, from a parent to its child or from an export to its node, is a [Gate]. The gate checks each request
/// (range, permission, alignment), emulates what the child lacks, and counts requests in flight. It can be
/// quiesced, which is how the graph changes while in use.
///
/// A [Graph] holds the named nodes and the [Access] of each user, and rejects conflicting writers. A [Change]
/// modifies it as a transaction.
///
/// These rules prevent deadlock:
///
/// - Drain from the roots. Quiesce and drain the gates of exports and jobs first; quiesce an inner gate only when
///   everything above it is drained.
/// - A request never changes the graph.
/// - A change reserves its nodes and their ancestors. Changes of other nodes run concurrently.
/// - No lock is held while waiting for requests, and the wait has a deadline.
/// - A dead child cannot be drained. [Gate#fail] fails the edge and makes the child abort its requests.
@NullMarked
package dev.lockstep.block.graph;

import org.jspecify.annotations.NullMarked;
