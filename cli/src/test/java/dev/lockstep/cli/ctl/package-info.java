/// Tests of the command line without a process.
@NullMarked
package dev.lockstep.cli.ctl;

import org.jspecify.annotations.NullMarked;
