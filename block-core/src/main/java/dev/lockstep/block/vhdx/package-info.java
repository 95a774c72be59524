/// Hyper-V's VHDX format. See "[MS-VHDX]: Virtual Hard Disk v2 File Format".
///
/// An image has two headers, of which the one with the higher sequence number is current. A region
/// table points to the block allocation table and the [Metadata]. The [VhdxLog] is replayed before any
/// of these is read. Lockstep writes no log entries itself, because each table entry is updated
/// atomically and independently of the others.
@NullMarked
package dev.lockstep.block.vhdx;

import org.jspecify.annotations.NullMarked;
