/// Tests of the `quorum` driver.
@NullMarked
package dev.lockstep.block.quorum;

import org.jspecify.annotations.NullMarked;
