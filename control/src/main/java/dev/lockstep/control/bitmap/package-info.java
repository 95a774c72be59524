/// The commands for dirty bitmaps.
@NullMarked
package dev.lockstep.control.bitmap;

import org.jspecify.annotations.NullMarked;
