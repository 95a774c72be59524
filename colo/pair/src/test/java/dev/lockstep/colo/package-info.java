/// Tests of the code that the primary and the secondary share.
@NullMarked
package dev.lockstep.colo;

import org.jspecify.annotations.NullMarked;
