/// What the commands of a cluster use: a host's configuration, the status, and the [ClusterClient] that calls the
/// service of a host. `docs/design/cluster.md` describes the design.
@NullMarked
package dev.lockstep.cluster;

import org.jspecify.annotations.NullMarked;
