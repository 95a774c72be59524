/// Tests of VHD-specific behaviour.
@NullMarked
package dev.lockstep.block.vhd;

import org.jspecify.annotations.NullMarked;
