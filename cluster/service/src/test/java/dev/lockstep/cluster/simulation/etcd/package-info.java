/// An etcd in memory, and the contract that it shares with a real one.
@NullMarked
package dev.lockstep.cluster.simulation.etcd;

import org.jspecify.annotations.NullMarked;
