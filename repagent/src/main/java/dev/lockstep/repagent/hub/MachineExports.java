package dev.lockstep.repagent.hub;

import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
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
        ProtectedMachine.Clients clients,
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
        if (clone != null) {
            if (number >= clone.exports().size()) {
                throw new IOException(
                        "volume '%s' was added to %s after the recovery test started".formatted(volume, name));
            }
            return clone.exports().get(number);
        }
        if (when == null && disks.record().recovered() != null) {
            throw new IOException("the failback of %s is completing. Try again in a few seconds".formatted(name));
        }
        if (TEST.equals(when)) {
            throw new IOException(
                    "no recovery test of %s is running. Start one with: lockstep hub test %s".formatted(name, name));
        }
        String title = "%s/%s%s".formatted(name, volume, when == null ? "" : "@" + when);
        return views.get(
                title,
                clients,
                () -> disks.replica()
                        .view(
                                title,
                                number,
                                RecoveryPointSelector.find(disks.replica().journal(), when),
                                false));
    }

    /// Returns the exports to list: the newest recovery point of each volume, and the writable disks.
    List<Export> list() {
        List<Export> all = new ArrayList<>();
        for (Volume volume : disks.record().volumes()) {
            try {
                all.add(find(volume.name(), null));
            } catch (IOException _) {
                // The volume has no recovery point yet.
            }
        }
        if (test != null) {
            all.addAll(test.exports());
        }
        return all;
    }
}
