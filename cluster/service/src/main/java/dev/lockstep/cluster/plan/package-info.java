/// Decides where replicas belong and how they get there, without I/O, clocks or threads.
///
/// The [Planner] changes only the catalog. Each host follows the catalog by [ReplicaRules], which give up a copy only
/// on the evidence of the volume's running primary. A wrong or stale plan therefore costs time, but no data.
@NullMarked
package dev.lockstep.cluster.plan;

import org.jspecify.annotations.NullMarked;
