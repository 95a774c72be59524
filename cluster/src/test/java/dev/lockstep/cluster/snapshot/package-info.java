@NullMarked
package dev.lockstep.cluster.snapshot;

import org.jspecify.annotations.NullMarked;
