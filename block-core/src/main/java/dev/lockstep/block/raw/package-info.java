/// The raw format: a device's bytes unchanged, optionally limited to a range or a partition.
@NullMarked
package dev.lockstep.block.raw;

import org.jspecify.annotations.NullMarked;
