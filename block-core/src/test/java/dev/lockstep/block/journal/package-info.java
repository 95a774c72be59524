/// Crash consistency tests of the hub.
@NullMarked
package dev.lockstep.block.journal;

import org.jspecify.annotations.NullMarked;
