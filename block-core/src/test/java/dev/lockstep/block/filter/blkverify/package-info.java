/// Tests of the `blkverify` filter.
@NullMarked
package dev.lockstep.block.filter.blkverify;

import org.jspecify.annotations.NullMarked;
