/// The concatenation of several devices into one.
@NullMarked
package dev.lockstep.block.concat;

import org.jspecify.annotations.NullMarked;
