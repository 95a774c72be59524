/// Tests of zero detection on writes.
@NullMarked
package dev.lockstep.block.filter.detectzeroes;

import org.jspecify.annotations.NullMarked;
