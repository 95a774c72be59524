package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;

/// Protects the active and hidden disks of an unfinished failover from commands that create images.
public final class UncommittedWrites {
    private UncommittedWrites() {}

    /// Fails if a file is such a disk.
    public static void requireNone(Gate file) throws BlockException {
        if (file.size() > 0 && areIn(file)) {
            throw new BlockException(
                    Kind.DENIED,
                    ("cannot overwrite %s: it has the only copy of data that a COLO failover has not committed. Start"
                                    + " its daemon to finish the commit, or delete the file to discard the data")
                            .formatted(file.description()));
        }
    }

    private static boolean areIn(Gate file) {
        boolean failedOver = false;
        try {
            StageRecord stored = StageRecord.read(Qcow2Device.header(file));
            failedOver = stored != null && stored.stage() == Stage.COMMITTING;
            if (!failedOver) {
                return false;
            }
            try (Qcow2Device image = Qcow2Device.open(file, null, null, Qcow2Options.DEFAULTS, true)) {
                return StageRecord.hasWrites(image);
            }
        } catch (BlockException _) {
            // The file is not a qcow2 image, or its tables cannot be read.
            return failedOver;
        }
    }
}
