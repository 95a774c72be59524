/// Creates, applies and deletes the internal snapshots of an open qcow2 image.
///
/// A snapshot is a copy of the L1 table plus one reference to each cluster reachable from it
/// ([ClusterTree]). These operations touch the whole image, so no request may be in flight. In version
/// 3 the image is marked dirty throughout, and a crash is repaired at the next open. Version 2 has no
/// dirty flag. The following order ensures that a crash there leaves only leaks and missing COPIED
/// flags, and never a cluster that is both referenced and free:
///
/// - A refcount is raised durably before the new reference is written and before the COPIED flag is
///   cleared.
/// - A refcount is lowered only after the reference is durably gone.
@NullMarked
package dev.lockstep.block.qcow2.snapshot;

import org.jspecify.annotations.NullMarked;
