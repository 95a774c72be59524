/// Tests of the in-memory and null devices.
@NullMarked
package dev.lockstep.block.memory;

import org.jspecify.annotations.NullMarked;
