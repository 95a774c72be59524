/// Tests of the write-through filter.
@NullMarked
package dev.lockstep.block.filter.writethrough;

import org.jspecify.annotations.NullMarked;
