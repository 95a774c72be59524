/// `lockstep io`: qemu-io's command line and exit statuses.
///
/// [IoCommand] reads the command line and feeds lines, from `-c` or from standard input, to a
/// [dev.lockstep.io.Session]. [FileVerbs] adds the commands that open and close an [OpenDisk]. A
/// failed command makes the exit status 1.
@NullMarked
package dev.lockstep.cli.io;

import org.jspecify.annotations.NullMarked;
