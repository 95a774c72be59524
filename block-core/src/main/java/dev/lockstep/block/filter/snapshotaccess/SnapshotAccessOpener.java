package dev.lockstep.block.filter.snapshotaccess;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.Edge;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;

/// Opens the `snapshot-access` driver. docs/filters.md lists its options.
public final class SnapshotAccessOpener {
    private SnapshotAccessOpener() {}

    /// Reads the options.
    public static Opener.Opening read(NodeOptions options) throws BlockException {
        Edge file = options.observed("file");
        Inherited common = options.common().inheritable();
        return () -> {
            if (file.bare() instanceof SnapshotSource source) {
                return new SnapshotAccessDevice(file.gate(), source, common.unmap() && !common.readOnly());
            }
            throw options.invalid(
                    "'%s' has no snapshot; it must be a copy-before-write filter".formatted(options.whole("file")));
        };
    }
}
