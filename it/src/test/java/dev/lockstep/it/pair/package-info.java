/// Tests of a replicated pair.
@NullMarked
package dev.lockstep.it.pair;

import org.jspecify.annotations.NullMarked;
