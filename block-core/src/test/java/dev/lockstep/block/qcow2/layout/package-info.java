/// Tests of the on-disk structures of qcow2 images.
@NullMarked
package dev.lockstep.block.qcow2.layout;

import org.jspecify.annotations.NullMarked;
