/// qemu-io's commands and output, for reading and writing a disk by hand or from a script.
///
/// A [Session] has at most one open [Disk], and its asynchronous requests. Each line names a
/// [Verb]; [Words] parses the rest as getopt does. The commands are grouped in [ReadVerbs],
/// [WriteVerbs], [SpaceVerbs], [BreakVerbs] and [CommonVerbs], and the creator of a session can add
/// more. [Figures] formats the output.
///
/// Scripts compare the output, so every line has qemu-io's wording and stream. A failed request
/// prints a line such as `read failed: Input/output error` on standard output, and logs the full
/// cause (`-v`). A failed command does not end the session.
@NullMarked
package dev.lockstep.io;

import org.jspecify.annotations.NullMarked;
