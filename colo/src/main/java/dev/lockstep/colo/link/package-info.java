/// The connections to the peer's monitor: one for the state machine's requests and one for the heartbeat.
@NullMarked
package dev.lockstep.colo.link;

import org.jspecify.annotations.NullMarked;
