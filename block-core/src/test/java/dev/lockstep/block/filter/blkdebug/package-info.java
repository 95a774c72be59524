/// Tests of the `blkdebug` error injection filter.
@NullMarked
package dev.lockstep.block.filter.blkdebug;

import org.jspecify.annotations.NullMarked;
