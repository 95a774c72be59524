/// Takes and reverts the snapshot of a guest, which is a group of its volumes' snapshots with its definition.
@NullMarked
package dev.lockstep.cluster.guest.snapshot;

import org.jspecify.annotations.NullMarked;
