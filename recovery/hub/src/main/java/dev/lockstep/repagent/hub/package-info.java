/// The hub, which stores the replicas of machines' disks and their recovery points (continuous data protection).
///
/// Its layers are `storage`, `admission` and `failover`, and each uses only those before it. This package joins them in
/// a [dev.lockstep.repagent.hub.ProtectedMachine], and has the listeners, the commands and the status.
@NullMarked
package dev.lockstep.repagent.hub;

import org.jspecify.annotations.NullMarked;
