/// Tests of dirty bitmaps and the write-intent bitmap.
@NullMarked
package dev.lockstep.block.bitmap;

import org.jspecify.annotations.NullMarked;
