/// This host as a part of the cluster: its record and lease, its pool, its links, and the report that it gives to the
/// other hosts.
@NullMarked
package dev.lockstep.cluster.host;

import org.jspecify.annotations.NullMarked;
