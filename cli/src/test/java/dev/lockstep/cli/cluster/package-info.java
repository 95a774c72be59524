/// Tests of the command line without a process.
@NullMarked
package dev.lockstep.cli.cluster;

import org.jspecify.annotations.NullMarked;
