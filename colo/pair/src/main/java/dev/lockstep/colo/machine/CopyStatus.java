package dev.lockstep.colo.machine;

import java.util.List;

/// What a member's disk has, for an operator who chooses between the copies of a volume.
///
/// @param damaged whether the disk has lost data, or is not the one that the record describes
/// @param crashed whether it may have lost unflushed writes since its last session or term
/// @param connected whether it is a secondary that has a session with the primary
/// @param stamp grows while the volume is written; 0 if the disk has none
/// @param lacksWritesOf the members that are known to have writes which this one lacks, whatever the membership record
///     shows
public record CopyStatus(
        DiskState disk, boolean damaged, boolean crashed, boolean connected, long stamp, List<String> lacksWritesOf) {
    public CopyStatus {
        lacksWritesOf = List.copyOf(lacksWritesOf);
    }
}
