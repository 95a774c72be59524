/// Tests of LUKS volumes. The comparisons with QEMU are in the `it` module.
@NullMarked
package dev.lockstep.block.luks;

import org.jspecify.annotations.NullMarked;
