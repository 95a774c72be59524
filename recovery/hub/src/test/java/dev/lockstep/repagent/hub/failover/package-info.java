/// Crash consistency tests of the hub.
@NullMarked
package dev.lockstep.repagent.hub.failover;

import org.jspecify.annotations.NullMarked;
