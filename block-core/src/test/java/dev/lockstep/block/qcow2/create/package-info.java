/// Tests that new qcow2 images match those of QEMU's tools and are not recognised as images until complete.
@NullMarked
package dev.lockstep.block.qcow2.create;

import org.jspecify.annotations.NullMarked;
