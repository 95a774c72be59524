/// The `compress` driver, which compresses whole-cluster writes (see [dev.lockstep.block.CompressedTarget]), so
/// that an image that is filled once stays small.
///
/// Smaller writes are passed on unchanged and decompress the clusters that they touch. QEMU's filter pads them
/// instead, but its qcow2 driver then rejects a second write to the cluster.
@NullMarked
package dev.lockstep.block.filter.compress;

import org.jspecify.annotations.NullMarked;
