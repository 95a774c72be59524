/// Tests of the fault injection and crash simulation devices.
@NullMarked
package dev.lockstep.block.filter.fault;

import org.jspecify.annotations.NullMarked;
