/// Tests of the salvage filter, which returns zeroes for unreadable ranges.
@NullMarked
package dev.lockstep.block.filter.salvage;

import org.jspecify.annotations.NullMarked;
