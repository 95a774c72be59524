/// Tests of format probing and the write guard for probed raw images.
@NullMarked
package dev.lockstep.block.filter.probe;

import org.jspecify.annotations.NullMarked;
