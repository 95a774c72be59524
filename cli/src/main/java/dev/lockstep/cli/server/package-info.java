/// The process of a command that serves: its start, its signals, its files and its end.
///
/// A server prints one line on standard output, `ready: URI`, and then lives until it is asked to
/// end: [ServerProcess] makes SIGTERM, SIGINT and the monitor's `quit` one and the same path.
@NullMarked
package dev.lockstep.cli.server;

import org.jspecify.annotations.NullMarked;
