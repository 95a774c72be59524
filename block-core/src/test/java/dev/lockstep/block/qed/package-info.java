/// Tests of QED images, including comparisons with qemu-img and qemu-io.
@NullMarked
package dev.lockstep.block.qed;

import org.jspecify.annotations.NullMarked;
