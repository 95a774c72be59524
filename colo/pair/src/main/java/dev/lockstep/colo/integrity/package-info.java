/// Checksums, and the repair of a bad block from another copy.
///
/// [NodeChecksums] checks each read of a node's disk. [LocalCopy] reads the primary's disk, and takes a block that
/// fails from a peer. A secondary supplies the evidence through [BlockChecksums], [ScrubDevice] and [RecoveryExport].
@NullMarked
package dev.lockstep.colo.integrity;

import org.jspecify.annotations.NullMarked;
