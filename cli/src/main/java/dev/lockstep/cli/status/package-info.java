/// `lockstep status` and `lockstep monitor`: one look at all that is configured on a host, and its alarm.
@NullMarked
package dev.lockstep.cli.status;

import org.jspecify.annotations.NullMarked;
