/// Code that commands share: value conversion, configuration files, finding a monitor, the log
/// level and error reporting.
///
/// An error is one line on standard error, with exit status 1. A [UsageError] is a mistake on the
/// command line; its report refers to the help. An [java.io.IOException] is reported with its
/// message. Any other exception is reported as a bug.
@NullMarked
package dev.lockstep.cli.common;

import org.jspecify.annotations.NullMarked;
