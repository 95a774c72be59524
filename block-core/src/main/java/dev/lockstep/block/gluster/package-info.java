/// Files on a volume of GlusterFS as disks, through its client library `libgfapi`: no mount is
/// needed.
///
/// [GlusterOpener] reads the options, [GlusterPlace] the name in one piece. [Gfapi] is the part of
/// `glfs.h` that is needed, [GlusterVolume] a connection to a volume and [GlusterFile] an open file of
/// one.
@NullMarked
package dev.lockstep.block.gluster;

import org.jspecify.annotations.NullMarked;
