@NullMarked
package dev.lockstep.cluster.volume;

import org.jspecify.annotations.NullMarked;
