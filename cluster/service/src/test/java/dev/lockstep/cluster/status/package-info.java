@NullMarked
package dev.lockstep.cluster.status;

import org.jspecify.annotations.NullMarked;
