/// `lockstep ctl` and `lockstep top`: interactive clients for any QMP monitor.
@NullMarked
package dev.lockstep.cli.ctl;

import org.jspecify.annotations.NullMarked;
