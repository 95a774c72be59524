/// Tests of persistent dirty bitmaps in qcow2 images.
@NullMarked
package dev.lockstep.block.qcow2.bitmaps;

import org.jspecify.annotations.NullMarked;
