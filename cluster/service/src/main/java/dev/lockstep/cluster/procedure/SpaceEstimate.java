package dev.lockstep.cluster.procedure;

import dev.lockstep.backup.Delta;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.cluster.volume.VolumeCalls.SpacePlan;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Collects what one restore or import will write, and has the service check it as a whole. Not thread-safe.
public final class SpaceEstimate {
    private final Map<String, Demand> demands = new LinkedHashMap<>();

    /// The sources whose data was estimated from their extents, by the volume's name.
    private final Map<String, Gate> sources = new LinkedHashMap<>();

    /// Adds a volume whose amount of data is known.
    public void add(Demand demand) {
        demands.put(demand.name(), demand);
    }

    /// Adds a new volume. Its source must stay open until [#check] has returned.
    public void add(String name, Gate source, long sizeBytes, int replicas, @Nullable String driveClass) {
        try {
            add(new Demand(name, Delta.allocatedBytes(source, 0), sizeBytes, replicas, driveClass));
            sources.put(name, source);
        } catch (BlockException _) {
            // The copy fails likewise, and reports the damage with its remedy.
            add(new Demand(name, 0, sizeBytes, replicas, driveClass));
        }
    }

    /// Calls [ClusterClient#planSpace]. A preallocated image or a block device reports its zeroes as data, so the
    /// sources are read before a rejection counts.
    public SpacePlan check(ClusterClient client, boolean partial, Consumer<String> progress)
            throws IOException, InterruptedException {
        try {
            return client.planSpace(List.copyOf(demands.values()), partial);
        } catch (QmpException e) {
            if (sources.isEmpty()) {
                throw e;
            }
        }
        // No reading is needed for what would be rejected even if it were empty.
        sources.keySet().forEach(it -> setData(it, 0));
        var _ = client.planSpace(List.copyOf(demands.values()), partial);
        for (Map.Entry<String, Gate> source : sources.entrySet()) {
            progress.accept("measuring the data for %s, which may not fit".formatted(source.getKey()));
            setData(source.getKey(), Delta.nonZeroBytes(source.getValue()));
        }
        return client.planSpace(List.copyOf(demands.values()), partial);
    }

    private void setData(String name, long bytes) {
        add(new Demand(
                name,
                bytes,
                demand(name).size(),
                demand(name).replicas(),
                demand(name).driveClass()));
    }

    /// Returns what has been checked for a volume.
    public Demand demand(String name) {
        return Objects.requireNonNull(demands.get(name));
    }
}
