/// The command line. [Main] builds the picocli tree and gives every command the options that all
/// have.
///
/// Each command has a package of its name. A command is a small class: its options, with help that
/// states defaults and promises, and a `call` that turns them into an options record and starts
/// something or asks a monitor. What several share is in `common`, and in `server` for those that
/// stay.
@NullMarked
package dev.lockstep.cli;

import org.jspecify.annotations.NullMarked;
