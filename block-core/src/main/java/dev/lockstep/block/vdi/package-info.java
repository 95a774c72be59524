/// VirtualBox's VDI format. Field names follow VirtualBox's `VDICore.h`.
///
/// An image has a header, a table of 32-bit block numbers, and the blocks, stored consecutively from
/// `offData`. Other writers take the next block number from `cBlocksAllocated`, so that field is
/// written before the table.
@NullMarked
package dev.lockstep.block.vdi;

import org.jspecify.annotations.NullMarked;
