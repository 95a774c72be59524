/// Tests of copy-before-write, including concurrent reads of the overlay.
@NullMarked
package dev.lockstep.block.filter.copybeforewrite;

import org.jspecify.annotations.NullMarked;
