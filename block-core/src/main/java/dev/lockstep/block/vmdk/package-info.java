/// VMware's VMDK format. See "Virtual Disk Format 5.0".
///
/// A text [Descriptor] lists the extents that make up the disk, in order. An extent is flat or sparse.
/// A sparse extent ([SparseLayout]) has a header, a grain directory with tables of 32-bit sector
/// numbers, a redundant copy of both, and the grains. It may embed the descriptor. In a
/// stream-optimized extent each grain is compressed and preceded by a marker, and the directory may be
/// at the end, with a copy of the header. ESXi's SESPARSE extents ([SeSparseLayout]) are read-only.
@NullMarked
package dev.lockstep.block.vmdk;

import org.jspecify.annotations.NullMarked;
