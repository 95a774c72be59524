/// Tests that the qcow2 checker agrees with `qemu-img check`, and that repaired images pass that check.
@NullMarked
package dev.lockstep.block.qcow2.check;

import org.jspecify.annotations.NullMarked;
