/// The commands for external and internal snapshots.
@NullMarked
package dev.lockstep.control.snapshot;

import org.jspecify.annotations.NullMarked;
