/// The `gluster` driver: files on a GlusterFS volume, accessed through `libgfapi` without a mount.
///
/// [GlusterOpener] reads the options and [GlusterPlace] parses URIs. [Gfapi] binds the library.
/// [GlusterVolume] is a connection to a volume, and [GlusterFile] an open file.
@NullMarked
package dev.lockstep.block.gluster;

import org.jspecify.annotations.NullMarked;
