/// Tests of the filter that delays requests.
@NullMarked
package dev.lockstep.block.filter.delay;

import org.jspecify.annotations.NullMarked;
