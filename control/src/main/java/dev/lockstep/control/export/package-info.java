/// The commands for exports of all types, and the daemon's NBD server.
@NullMarked
package dev.lockstep.control.export;

import org.jspecify.annotations.NullMarked;
