@NullMarked
package dev.lockstep.cluster.snapshot.record;

import org.jspecify.annotations.NullMarked;
