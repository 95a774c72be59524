package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import java.util.Optional;

/// The measurements on which a [Placement] relies. They do not change while it chooses.
public interface SpaceGauge {
    /// Has measured nothing, so that only the space counts which the hosts publish.
    SpaceGauge NONE = new SpaceGauge() {
        @Override
        public Optional<Pool.Space> space(DriveRecord drive, VolumeRecord volume) {
            return Optional.empty();
        }

        @Override
        public long neededBytes(DriveRecord drive, VolumeRecord volume) {
            return 0;
        }
    };

    /// Returns the space of a drive after the copies of other volumes that are under way; empty if it is unknown.
    Optional<Pool.Space> space(DriveRecord drive, VolumeRecord volume);

    /// Returns how much a replica with its snapshots would add to a drive; 0 if that is unknown.
    long neededBytes(DriveRecord drive, VolumeRecord volume);
}
