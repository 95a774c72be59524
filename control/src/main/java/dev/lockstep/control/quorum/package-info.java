/// The commands that report a quorum's state, verify it and replace its children.
@NullMarked
package dev.lockstep.control.quorum;

import org.jspecify.annotations.NullMarked;
