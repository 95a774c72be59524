/// What several commands share: how values are read, how a monitor is named, how much is logged,
/// and how a failure is told (one sentence on standard error, exit status 1).
///
/// Failures come in two kinds. A [UsageError] is the caller's: it names the option and points at
/// the help. Every other [java.io.IOException] is the world's: its message is the sentence. What is
/// neither is a bug, and is told as one.
@NullMarked
package dev.lockstep.cli.common;

import org.jspecify.annotations.NullMarked;
