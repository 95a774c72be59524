/// The connections to the peer's monitor: one for the state machine's requests and one for the heartbeat.
///
/// The heartbeats to a host with many volumes share one connection, its [HostLink].
@NullMarked
package dev.lockstep.colo.link;

import org.jspecify.annotations.NullMarked;
