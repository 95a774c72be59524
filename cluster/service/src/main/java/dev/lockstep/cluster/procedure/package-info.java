/// Operations that a client drives through several commands of the service: the drain and removal of a host, the
/// shutdown of a cluster, and the comparison of a volume's replicas.
@NullMarked
package dev.lockstep.cluster.procedure;

import org.jspecify.annotations.NullMarked;
