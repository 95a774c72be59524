/// The commands for devices and their removable media.
@NullMarked
package dev.lockstep.control.device;

import org.jspecify.annotations.NullMarked;
