@NullMarked
package dev.lockstep.cluster.schedule;

import org.jspecify.annotations.NullMarked;
