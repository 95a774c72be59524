package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.Gate;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Restores an overlay's map from the mapping log of a killed process. A change has the map's generation, which is
/// inverted for dropped clusters, and a range of clusters.
record MapReplay(DurableStore store, @Nullable Gate backing) implements MappingLog.Owner {
    @Override
    public boolean replay(List<MappingLog.Change> changes) throws BlockException {
        long generation = store.header().generation();
        if (!changes.stream().allMatch(this::isWithinDisk)) {
            return false;
        }
        for (MappingLog.Change change : changes) {
            if (change.key() == generation) {
                long _ = store.hold(change.one(), change.other());
            } else if (change.key() == ~generation) {
                long _ = store.drop(change.one(), change.other());
            }
        }
        if (!store.readOnly()) {
            store.sync(backing);
        }
        return true;
    }

    private boolean isWithinDisk(MappingLog.Change change) {
        return change.one() >= 0
                && change.one() <= change.other()
                && change.other() <= store.held().size();
    }

    @Override
    public Gate dataFile() {
        return store.data();
    }
}
