/// Tests of the `preallocate` filter.
@NullMarked
package dev.lockstep.block.filter.preallocate;

import org.jspecify.annotations.NullMarked;
