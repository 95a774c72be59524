/// Block jobs and offline operations on backing chains.
///
/// A [LiveJob] works on disks that are in use, with QEMU's states and verbs. Its driver is a [LiveWork]:
///
/// - [MirrorWork]: mirror, and active commit.
/// - [BackupWork]: full, incremental and fleecing backups.
/// - [StreamWork]: stream.
/// - [MergeWork]: intermediate commit.
///
/// A [JobGroup] makes several jobs succeed or fail together. docs/design/graph.md describes the algorithms.
///
/// A [Job] works on images that have no other writer: [CommitJob] for `img commit` and [RebaseJob] for `img
/// rebase`. Interrupting one does not change the top image's visible content. After it has run, the caller empties
/// the top image ([dev.lockstep.block.format.Layer#makeEmpty]) or records the new backing file.
///
/// All of them copy a [dev.lockstep.block.copy.Selection] with [dev.lockstep.block.copy.DeviceCopy].
@NullMarked
package dev.lockstep.block.job;

import org.jspecify.annotations.NullMarked;
