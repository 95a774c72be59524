/// qcow version 1, the predecessor of qcow2: a header, two levels of tables with 64-bit offsets, and
/// clusters that may be compressed.
@NullMarked
package dev.lockstep.block.qcow;

import org.jspecify.annotations.NullMarked;
