/// The cluster as its clients see it: the status, the calls on the whole cluster, and the [ClusterClient] that
/// runs commands on the service of a host.
///
/// This package lies above the subjects that it combines. `ARCHITECTURE.md` lists the layers, and
/// `docs/design/cluster.md` describes the design.
@NullMarked
package dev.lockstep.cluster;

import org.jspecify.annotations.NullMarked;
