/// Tests of the command line without a process.
@NullMarked
package dev.lockstep.cli.hub;

import org.jspecify.annotations.NullMarked;
