/// Tests of opening devices and backing chains from options.
@NullMarked
package dev.lockstep.block.open;

import org.jspecify.annotations.NullMarked;
