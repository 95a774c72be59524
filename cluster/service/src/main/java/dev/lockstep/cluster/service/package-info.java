/// The service of one host: it runs the host's replicas, serves every volume, and executes the cluster's commands.
///
/// [ClusterService] owns the parts. Each has a `Loop` of its own, so that a hung disk or an outage of etcd stops only
/// the work that needs it. [Environment] holds all that the service uses outside its process.
@NullMarked
package dev.lockstep.cluster.service;

import org.jspecify.annotations.NullMarked;
