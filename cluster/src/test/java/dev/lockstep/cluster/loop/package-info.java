@NullMarked
package dev.lockstep.cluster.loop;

import org.jspecify.annotations.NullMarked;
