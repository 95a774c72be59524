/// Tests of block jobs on backing chains.
@NullMarked
package dev.lockstep.block.job;

import org.jspecify.annotations.NullMarked;
