/// Tests of the `snapshot-access` filter.
@NullMarked
package dev.lockstep.block.filter.snapshotaccess;

import org.jspecify.annotations.NullMarked;
