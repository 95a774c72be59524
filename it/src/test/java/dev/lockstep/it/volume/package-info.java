/// Tests of a cluster's volumes, drives and snapshots.
@NullMarked
package dev.lockstep.it.volume;

import org.jspecify.annotations.NullMarked;
