/// Calls to the C library through the foreign function API, and signal handling.
@NullMarked
package dev.lockstep.block.posix;

import org.jspecify.annotations.NullMarked;
