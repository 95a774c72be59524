@NullMarked
package dev.lockstep.cluster.access;

import org.jspecify.annotations.NullMarked;
