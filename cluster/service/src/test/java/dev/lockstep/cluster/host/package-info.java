@NullMarked
package dev.lockstep.cluster.host;

import org.jspecify.annotations.NullMarked;
