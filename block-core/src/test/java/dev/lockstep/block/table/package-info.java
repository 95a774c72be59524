/// Tests of the table-based image formats, in memory and against qemu-img.
@NullMarked
package dev.lockstep.block.table;

import org.jspecify.annotations.NullMarked;
