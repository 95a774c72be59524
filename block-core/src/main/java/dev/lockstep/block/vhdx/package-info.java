/// Hyper-V's images. ("[MS-VHDX]: Virtual Hard Disk v2 File Format")
///
/// Two headers, of which the one with the higher number counts; a list of regions, which are the
/// table of blocks and a table of [Metadata]; and a [VhdxLog] of changes to all of them, which is
/// replayed before anything else is read. Lockstep logs nothing itself: an entry of the table
/// changes at once, and all others are right without it.
@NullMarked
package dev.lockstep.block.vhdx;

import org.jspecify.annotations.NullMarked;
