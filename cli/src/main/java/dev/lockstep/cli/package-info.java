/// The command-line program. [Main] builds the picocli command tree and adds the shared options.
///
/// Each command has a package of the same name. A command is a small class that declares its
/// options and help, and whose `call` method starts a server or queries a monitor. Shared code is
/// in `common`, and the process handling of servers is in `server`. Neither depends on a command.
@NullMarked
package dev.lockstep.cli;

import org.jspecify.annotations.NullMarked;
