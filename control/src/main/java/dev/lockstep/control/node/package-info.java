/// The commands that open, reopen, resize, query and access nodes.
@NullMarked
package dev.lockstep.control.node;

import org.jspecify.annotations.NullMarked;
