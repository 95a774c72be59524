/// The repeating background task from which the parts of a host's service are built.
@NullMarked
package dev.lockstep.cluster.loop;

import org.jspecify.annotations.NullMarked;
