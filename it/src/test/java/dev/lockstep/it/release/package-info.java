/// Tests of the compatibility with the releases in `it/api`.
@NullMarked
package dev.lockstep.it.release;

import org.jspecify.annotations.NullMarked;
