/// Tests of VHDX-specific behaviour.
@NullMarked
package dev.lockstep.block.vhdx;

import org.jspecify.annotations.NullMarked;
