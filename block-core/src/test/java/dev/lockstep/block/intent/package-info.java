/// Tests of the write-intent bitmap.
@NullMarked
package dev.lockstep.block.intent;

import org.jspecify.annotations.NullMarked;
