/// Tests of the `raw` driver's offset and size window.
@NullMarked
package dev.lockstep.block.raw;

import org.jspecify.annotations.NullMarked;
