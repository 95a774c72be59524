/// The storage of a host's replicas, and of its copy of the catalog.
@NullMarked
package dev.lockstep.cluster.pool;

import org.jspecify.annotations.NullMarked;
