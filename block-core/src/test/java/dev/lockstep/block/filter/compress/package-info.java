/// Tests of the `compress` filter.
@NullMarked
package dev.lockstep.block.filter.compress;

import org.jspecify.annotations.NullMarked;
