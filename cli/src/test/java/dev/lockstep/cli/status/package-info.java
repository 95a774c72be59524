/// Tests of the status of a host and of its alarm.
@NullMarked
package dev.lockstep.cli.status;

import org.jspecify.annotations.NullMarked;
