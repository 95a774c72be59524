/// `lockstep ctl` and `lockstep top`: any monitor, for people.
@NullMarked
package dev.lockstep.cli.ctl;

import org.jspecify.annotations.NullMarked;
