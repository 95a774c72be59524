package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.volume.VolumeDependent;

/// Deletes the schedules of a volume with the volume.
public final class ScheduleDependent implements VolumeDependent {
    @Override
    public void addDeletion(CatalogEdit edit, Catalog catalog, VolumeRecord volume) {
        ScheduleIndex.deleteFor(catalog, Target.volume(volume.name()), edit);
    }
}
