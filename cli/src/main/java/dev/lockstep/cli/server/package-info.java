/// Process handling for server commands: start-up, signals, PID files and shutdown.
///
/// A server prints `ready: URI` on standard output and then runs until it is stopped.
/// [ServerProcess] shuts it down in the same way for SIGTERM, SIGINT and the monitor's `quit`.
@NullMarked
package dev.lockstep.cli.server;

import org.jspecify.annotations.NullMarked;
