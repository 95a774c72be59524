/// The status of the cluster, which is derived from the catalog and the hosts' reports, with the advice for each
/// problem.
@NullMarked
package dev.lockstep.cluster.status;

import org.jspecify.annotations.NullMarked;
