/// The NBD protocol, independent of the server and the client.
///
/// - [dev.lockstep.nbd.NbdProtocol] defines the protocol's constants, and [dev.lockstep.nbd.NbdErrors] translates
///   between NBD errors and block device errors.
/// - Options and their replies are sealed records, each with a codec.
/// - [dev.lockstep.nbd.Export] is a named block device; [dev.lockstep.nbd.Exports] is the set that a server offers.
/// - The negotiation is a state machine with a pure function `step(state, message) -> (state, replies)`, so it can
///   be tested without a socket.
///
/// The server is in `dev.lockstep.nbd.server`, and the client in `dev.lockstep.nbd.client`.
@NullMarked
package dev.lockstep.nbd;

import org.jspecify.annotations.NullMarked;
