package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.SpaceCheck;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.node.ReplicaSnapshots.RevertNeeds;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

/// Rejects a revert that could not complete, before it changes anything.
final class RevertCheck {
    private static final String REMEDY =
            "add space, or delete the newer snapshots, which keep the data that the revert replaces";

    private final SnapshotHost host;
    private final ClusterView view;
    private final boolean zeroLost;

    /// @param zeroLost whether the operator accepts zeroes in place of lost blocks
    RevertCheck(SnapshotHost host, ClusterView view, boolean zeroLost) {
        this.host = host;
        this.view = view;
        this.zeroLost = zeroLost;
    }

    /// Checks the revert of some volumes together, and announces its writes.
    void require(List<Snapshot> group) throws IOException, InterruptedException {
        Map<VolumeRecord, Long> written = new LinkedHashMap<>();
        for (Snapshot snapshot : group) {
            written.put(new SnapshotIndex(view.catalog()).requireVolume(snapshot), dataBytes(snapshot));
        }
        SpaceCheck space = SpaceCheck.of(
                host.local(),
                it -> written.keySet().stream()
                        .anyMatch(volume -> inSync(volume).contains(it)));
        for (Map.Entry<VolumeRecord, Long> volume : written.entrySet()) {
            for (String member : inSync(volume.getKey())) {
                space.require(member, volume.getKey(), SpaceCheck.Kind.REVERT, volume.getValue(), REMEDY);
            }
        }
        space.announce();
    }

    private Set<String> inSync(VolumeRecord volume) {
        return view.membership(volume).map(Membership::inSync).orElse(Set.of());
    }

    /// Returns what the revert to a snapshot allocates on each member, and rejects lost blocks.
    private long dataBytes(Snapshot snapshot) throws IOException, InterruptedException {
        VolumeRecord volume = new SnapshotIndex(view.catalog()).requireVolume(snapshot);
        Copies copies = host.copies(view, volume);
        Collection<RevertNeeds> needs = ask(volume, snapshot, copies.holders(snapshot));
        long lostBytes = needs.stream().mapToLong(RevertNeeds::lostBytes).max().orElse(0);
        if (lostBytes > 0 && !zeroLost) {
            throw new IOException(
                    "%s of %s are lost; choose another snapshot, or pass --zero-lost to write zeroes in their place"
                            .formatted(Sizes.human(lostBytes), snapshot.fullName()));
        }
        // Every member receives the writes of the primary, which may change.
        return needs.stream().mapToLong(RevertNeeds::spaceBytes).max().orElse(0);
    }

    /// Asks the holders of a snapshot. They read their copies until one proves intact, which can replace the others
    /// during the revert.
    private List<RevertNeeds> ask(VolumeRecord volume, Snapshot snapshot, List<String> holders)
            throws IOException, InterruptedException {
        List<RevertNeeds> needs = new ArrayList<>();
        List<String> failures = new ArrayList<>();
        for (String holder : holders) {
            try {
                SnapshotCalls.RevertQuery query =
                        new SnapshotCalls.RevertQuery(volume.selector(), snapshot.id(), needs.isEmpty());
                needs.add(host.call(holder, SnapshotCalls.REVERT_NEEDS, query).needs());
            } catch (IOException e) {
                failures.add(" (%s: %s)".formatted(holder, e.getMessage()));
            }
        }
        if (failures.size() == holders.size()) {
            throw new IOException("no running replica has %s%s; see `lockstep volume status %s`"
                    .formatted(snapshot.fullName(), String.join("", failures), volume.name()));
        }
        return needs;
    }
}
