/// The `rbd` driver: Ceph block device images, accessed through `librados` and `librbd` without a
/// kernel mapping.
///
/// [RbdOpener] reads the options and [RbdPlace] parses `rbd:` names. [Librbd] binds the libraries.
/// [Cluster] is a connection to a pool, and [RbdImage] an open image.
@NullMarked
package dev.lockstep.block.rbd;

import org.jspecify.annotations.NullMarked;
