/// Creates qcow2 images.
///
/// [CreateOptions] follows `qemu-img create -o`. [Qcow2Creator] computes the layout and writes it once,
/// in order, without using the engine:
///
/// 1. the header cluster
/// 2. the LUKS header, if the image is encrypted
/// 3. the refcount table and blocks
/// 4. the L1 table
/// 5. the L2 tables and guest clusters, if they are preallocated
///
/// **The header itself is written last**, after a sync. Until then the file starts with zeroes and is
/// not recognized as an image. The first step destroys the file's previous contents.
@NullMarked
package dev.lockstep.block.qcow2.create;

import org.jspecify.annotations.NullMarked;
