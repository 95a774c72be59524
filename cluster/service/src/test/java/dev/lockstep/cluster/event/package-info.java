@NullMarked
package dev.lockstep.cluster.event;

import org.jspecify.annotations.NullMarked;
