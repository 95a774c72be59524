/// Tests of the `quorum` driver.
@NullMarked
package dev.lockstep.block.quorum.vote;

import org.jspecify.annotations.NullMarked;
