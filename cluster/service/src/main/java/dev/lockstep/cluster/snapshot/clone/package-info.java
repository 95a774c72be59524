/// Creates volumes from snapshots. Each replica of a clone reads its snapshot through an overlay until it has
/// copied it.
@NullMarked
package dev.lockstep.cluster.snapshot.clone;

import org.jspecify.annotations.NullMarked;
