/// An etcd in memory, with which the training of the start-up caches runs a cluster. The tests use it too.
@NullMarked
package dev.lockstep.cluster.training;

import org.jspecify.annotations.NullMarked;
