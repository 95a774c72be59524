/// The commands for I/O statistics, write thresholds and I/O limits.
@NullMarked
package dev.lockstep.control.statistics;

import org.jspecify.annotations.NullMarked;
