/// Tests of the `blklogwrites` write logging filter.
@NullMarked
package dev.lockstep.block.filter.blklogwrites;

import org.jspecify.annotations.NullMarked;
