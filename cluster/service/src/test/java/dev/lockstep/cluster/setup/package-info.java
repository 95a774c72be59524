@NullMarked
package dev.lockstep.cluster.setup;

import org.jspecify.annotations.NullMarked;
