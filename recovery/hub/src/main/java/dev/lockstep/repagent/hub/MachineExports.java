package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.hub.failover.WritableClone;
import dev.lockstep.repagent.hub.storage.ExportClients;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.ViewCache;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The NBD exports of a machine in its present state: its recovery points and its writable disks. It takes no lock
/// of the machine.
///
/// @param test the disks of the running recovery test; null if there is none
/// @param recovered the disks after a failover; null if there was none
record MachineExports(
        String name,
        MachineDisks disks,
        ViewCache views,
        ExportClients clients,
        @Nullable WritableClone test,
        @Nullable WritableClone recovered) {
    /// The name of a recovery test's disks, in the place of a recovery point.
    static final String TEST = "test";

    /// Returns the export of a volume.
    ///
    /// @param when a time or name, `test`, or null for the recovered disk or else the newest recovery point
    Export find(String volume, @Nullable String when) throws IOException {
        int number =
                disks.record().volumes().stream().map(Volume::name).toList().indexOf(volume);
        if (number < 0) {
            throw new IOException("%s has no volume '%s'".formatted(name, volume));
        }
        WritableClone clone = when == null ? recovered : when.equals(TEST) ? test : null;
        String title = "%s/%s%s".formatted(name, volume, when == null ? "" : "@" + when);
        if (clone != null) {
            // After a failback, the name must not return to a point from before the failover.
            views.retire(title);
            Volume _ = covered(clone.start(), number);
            return clone.exports()
                    .get(disks.points().volumes(clone.start()).headMap(number).size());
        }
        if (when == null && disks.record().recovered() != null) {
            throw new IOException("the failback of %s is completing. Try again in a few seconds".formatted(name));
        }
        if (TEST.equals(when)) {
            throw new IOException(
                    "no recovery test of %s is running. Start one with: lockstep hub test %s".formatted(name, name));
        }
        return views.get(title, clients, () -> {
            Segment point = disks.points().find(when);
            // The export's description lets a client that reconnects recognise another point under the same name.
            String description = "%s (recovery point %s)"
                    .formatted(title, Objects.requireNonNull(point.start()).time());
            return disks.replica()
                    .view(description, number, covered(point, number).bytes(), point);
        });
    }

    private Volume covered(Segment point, int number) throws IOException {
        Volume volume = disks.points().volumes(point).get(number);
        if (volume == null) {
            throw new IOException(
                    "volume '%s' is not part of this recovery point of %s. To find a point that has it, run: lockstep hub points %s --json"
                            .formatted(disks.record().volumes().get(number).name(), name, name));
        }
        return volume;
    }

    /// Returns the exports to list: the newest recovery point of each volume, and the writable disks.
    List<Export> list() {
        List<Export> all = new ArrayList<>();
        for (Volume volume : disks.record().volumes()) {
            try {
                all.add(find(volume.name(), null));
            } catch (IOException _) {
                // The newest recovery point does not cover the volume.
            }
        }
        if (test != null) {
            all.addAll(test.exports());
        }
        return all;
    }
}
