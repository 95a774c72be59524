/// The commands that nodes send to each other's monitors.
///
/// [LinkProtocol] converts the state machine's messages to commands and replies, and back. Peers of the previous
/// release read them, so their names and fields are fixed. The connections are in `colo.link`.
@NullMarked
package dev.lockstep.colo.protocol;

import org.jspecify.annotations.NullMarked;
