/// Tests of the command line without a process.
@NullMarked
package dev.lockstep.cli.common;

import org.jspecify.annotations.NullMarked;
