package dev.lockstep.colo.store;

import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Collections;

/// Opens and changes state files without a node.
public final class StateFiles {
    private StateFiles() {}

    /// Locks and reads a state file for disks that are not open. Their sizes are taken as unchanged.
    public static StateFile open(Path path, Disks disks) throws IOException {
        return StateFile.open(
                path,
                DiskMarks.read(disks),
                () -> Collections.nCopies(disks.all().size(), DiskMarks.UNKNOWN_SIZE));
    }

    /// Makes a record durable that describes the present disks.
    public static void store(StateFile file, DurableRecord next) throws IOException {
        file.store(next, DiskIdentity.SAME);
    }
}
