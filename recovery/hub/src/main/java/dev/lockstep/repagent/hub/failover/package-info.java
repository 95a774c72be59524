/// The third layer of the hub: writable clones of recovery points, failover and failback.
@NullMarked
package dev.lockstep.repagent.hub.failover;

import org.jspecify.annotations.NullMarked;
