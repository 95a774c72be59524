/// The raw format: a device's bytes unchanged, optionally limited to a range.
@NullMarked
package dev.lockstep.block.raw;

import org.jspecify.annotations.NullMarked;
