@NullMarked
package dev.lockstep.cluster.pool;

import org.jspecify.annotations.NullMarked;
