package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.colo.Side.SnapshotFault;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/// Collects what the steps of `volume verify` report about a volume's snapshots.
final class SnapshotFaults {
    private final ClusterClient client;
    private final String volume;
    private final Set<SnapshotFault> faults = new LinkedHashSet<>();

    /// The names of the snapshots by ID, loaded at the first fault.
    private final Map<String, String> names = new HashMap<>();

    SnapshotFaults(ClusterClient client, String volume) {
        this.client = client;
        this.volume = volume;
    }

    /// Adds the faults of a step, and returns a line for each new one. Those of a snapshot that the catalog does not
    /// list are left out, because it is being deleted or was never complete.
    List<String> add(List<SnapshotFault> reported) throws IOException, InterruptedException {
        if (!reported.isEmpty() && names.isEmpty()) {
            for (SnapshotStatus each : client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(volume, false))) {
                names.put(each.id(), volume + "@" + each.name());
            }
        }
        List<String> lines = new ArrayList<>();
        for (SnapshotFault each : reported) {
            String name = names.get(each.snapshot());
            if (name != null
                    && faults.add(
                            new SnapshotFault(name, each.offset(), each.length(), each.outcome(), each.members()))) {
                String range = each.length() == 0 ? "" : " %d %d".formatted(each.offset(), each.length());
                lines.add("%s%s %s %s".formatted(name, range, String.join(",", each.members()), each.outcome()));
            }
        }
        return lines;
    }

    boolean has(String outcome) {
        return faults.stream().anyMatch(fault -> fault.outcome().equals(outcome));
    }

    List<SnapshotFault> all() {
        return List.copyOf(faults);
    }
}
