/// The commands for objects and for file descriptors that clients pass in.
@NullMarked
package dev.lockstep.control.object;

import org.jspecify.annotations.NullMarked;
