@NullMarked
package dev.lockstep.cluster.plan;

import org.jspecify.annotations.NullMarked;
