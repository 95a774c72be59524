/// Tests of the `throttle` filter.
@NullMarked
package dev.lockstep.block.filter.throttle;

import org.jspecify.annotations.NullMarked;
