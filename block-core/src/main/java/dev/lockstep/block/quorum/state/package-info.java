/// The lowest layer of the quorum: its stored record, the files that hold it, and calls to storage that may hang.
@NullMarked
package dev.lockstep.block.quorum.state;

import org.jspecify.annotations.NullMarked;
