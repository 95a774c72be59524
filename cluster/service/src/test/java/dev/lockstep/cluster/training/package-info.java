@NullMarked
package dev.lockstep.cluster.training;

import org.jspecify.annotations.NullMarked;
