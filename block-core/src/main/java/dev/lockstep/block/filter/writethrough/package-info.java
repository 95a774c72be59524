/// A write-through filter, for users that do not flush: every write is durable when it returns.
@NullMarked
package dev.lockstep.block.filter.writethrough;

import org.jspecify.annotations.NullMarked;
