/// Checks and repairs qcow2 images.
///
/// [Qcow2Checker] shares only [dev.lockstep.block.qcow2.layout] with the engine. It walks everything
/// that references clusters: the header, all L1 and L2 tables, compressed clusters, the snapshot table,
/// bitmaps, and the refcount structure. It counts the references to each cluster and compares them with
/// the refcount:
///
/// - More references than the refcount is a **corruption**: the cluster could be reused or overwritten
///   while it is needed.
/// - Fewer references is a **leak**, which only wastes space.
/// - Invalid entries (reserved bits, unaligned offsets, offsets past the end of the file) and COPIED
///   flags in active tables that contradict the refcount are corruptions too.
///
/// **Cost.** Each table is read once, however often it is referenced. The time is at most that of
/// reading the allocated part of the file a few times. Each run of 4096 clusters takes 4 KiB for
/// references and 4 KiB for refcounts, or 32 KiB each if a count exceeds 255, and each used L1 entry
/// takes 8 bytes. That is about 2 bytes per cluster, or 32 MiB for 1 TiB with 64 KiB clusters. Above
/// half of the heap the check fails with `NO_MEMORY`.
///
/// **Repair** has five phases. Each scans the image again, and all but the last end with a sync. A
/// crash at any point leaves the image no worse than before.
///
/// 1. Invalid entries are fixed, or dropped if their data is missing. Those ranges then read as zeroes,
///    because the backing file has older data. Only in version 2, and if a whole L2 table is lost, are
///    they read from the backing file. The result reports the loss. Corrupt bitmaps are dropped.
/// 2. Refcounts are raised in place. If the refcount table or a block is corrupt or missing, a new
///    structure is written to free clusters, synced, and activated with one header write.
/// 3. COPIED flags are corrected.
/// 4. Refcounts are lowered.
/// 5. If the image is now consistent, the dirty and corrupt bits are cleared.
///
/// Repairing only leaks runs phase 4, phase 3 if nothing but flags is wrong, and phase 5.
@NullMarked
package dev.lockstep.block.qcow2.check;

import org.jspecify.annotations.NullMarked;
