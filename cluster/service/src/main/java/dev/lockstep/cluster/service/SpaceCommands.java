package dev.lockstep.cluster.service;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.ExpectedWrites;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceCheck;
import dev.lockstep.cluster.host.SpaceCheck.Kind;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.cluster.volume.VolumeCalls.Demands;
import dev.lockstep.cluster.volume.VolumeCalls.SpacePlan;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;

/// Runs the [SpaceCheck] for restores and imports, which are clients, and receives this host's [ExpectedWrites].
record SpaceCommands(LocalHost host) {
    /// A replica that cannot take a restore.
    private record Shortage(String host, VolumeRecord volume, long dataBytes, String cause) {
        IOException rejection() {
            return new IOException(
                    "%s of %s differ from the backup, and the overwritten data is kept, so %s; add space, delete snapshots, or restore under another name to other hosts. If the present data is not needed, delete the volume first"
                            .formatted(Sizes.human(dataBytes), volume.name(), cause));
        }
    }

    List<Command<?>> commands() {
        return List.of(
                VolumeCalls.PLAN_SPACE.serve(it -> {
                    try {
                        return plan(it);
                    } catch (IllegalArgumentException e) {
                        throw new IOException(e.getMessage(), e);
                    }
                }),
                ExpectedWrites.EXPECT.perform(this::expect),
                ExpectedWrites.EXCLUDE.perform(this::exclude));
    }

    private SpacePlan plan(Demands request) throws IOException, InterruptedException {
        if (request.volumes().isEmpty()) {
            return new SpacePlan(Map.of(), List.of());
        }
        HostCalls.awaitLeases(host, _ -> true);
        // A host that has just died keeps its lease for a few seconds.
        Map<String, HostReport> reports = host.peers()
                .gather(
                        HostCalls.online(host),
                        HostCalls.REPORT,
                        new HostCalls.Report(request.volumes().getFirst().name()));
        ClusterView view = HostReport.confirm(host.view(), reports);
        SpaceCheck space = SpaceCheck.of(host, reports::containsKey);
        List<Shortage> shortages = new ArrayList<>();
        List<Demand> fresh = new ArrayList<>();
        for (Demand demand : request.volumes()) {
            if (demand.size() == 0) {
                shortages.addAll(overwrite(view, space, view.volume(demand.name()), demand.data()));
            } else {
                fresh.add(demand);
            }
        }
        // Small volumes fit into the space that the large ones leave.
        fresh.sort(Comparator.comparingLong(Demand::data).reversed());
        Map<String, Integer> replicas = placeAll(view, space, fresh, request.partial());
        List<String> warnings = new ArrayList<>();
        for (Shortage shortage : shortages) {
            warnings.add(leaveOut(shortage));
        }
        space.announce();
        return new SpacePlan(replicas, warnings);
    }

    /// Returns the replicas that lack space, and throws unless the others suffice for writes.
    private static List<Shortage> overwrite(ClusterView view, SpaceCheck space, VolumeRecord volume, long dataBytes)
            throws IOException {
        List<Shortage> shortages = new ArrayList<>();
        List<String> taking = new ArrayList<>();
        for (String member : view.catalog().presentNames(it -> space.knows(it) && view.needs(it, volume))) {
            Optional<String> obstacle = space.obstacle(member, volume, Kind.RESTORE, dataBytes);
            if (obstacle.isPresent()) {
                shortages.add(new Shortage(member, volume, dataBytes, obstacle.get()));
            } else {
                space.add(member, volume, Kind.RESTORE, dataBytes);
                taking.add(member);
            }
        }
        boolean suffice = view.membership(volume)
                .filter(it -> taking.stream().filter(it.inSync()::contains).count() >= it.minimum())
                .isPresent();
        if (!suffice && !shortages.isEmpty()) {
            throw shortages.getFirst().rejection();
        }
        return shortages;
    }

    private String leaveOut(Shortage shortage) throws IOException, InterruptedException {
        try {
            var _ = host.peers()
                    .call(
                            shortage.host(),
                            ExpectedWrites.EXCLUDE,
                            new ExpectedWrites.Request(
                                    shortage.volume().selector(), Kind.RESTORE.spaceBytes(shortage.dataBytes())));
        } catch (IOException _) {
            // The restore would fill that host's pool.
            throw shortage.rejection();
        }
        return "%s is restored without one of its replicas, because %s; add space there, or delete the snapshot of the overwritten data afterwards"
                .formatted(shortage.volume().name(), shortage.cause());
    }

    /// Returns the number of replicas of each new volume. The first volumes must leave space for the last.
    private static Map<String, Integer> placeAll(
            ClusterView view, SpaceCheck space, List<Demand> fresh, boolean partial) throws IOException {
        for (int most = VolumeRecord.REPLICAS_MAX; ; most--) {
            try {
                return place(view, space.copy(), fresh, most, partial);
            } catch (IOException e) {
                if (!partial || most == 1) {
                    throw e;
                }
            }
        }
    }

    private static Map<String, Integer> place(
            ClusterView view, SpaceCheck space, List<Demand> fresh, int most, boolean partial) throws IOException {
        Placement placement = new Placement(view);
        Map<String, Integer> counts = new TreeMap<>();
        for (Demand demand : fresh) {
            long wanted = demand.replicas() > 0
                    ? demand.replicas()
                    : VolumeRecord.defaultReplicas(view.catalog().storageHosts().size());
            VolumeRecord empty = new VolumeRecord(
                    demand.name(),
                    Names.randomId(),
                    demand.size(),
                    (int) Math.min(most, wanted),
                    List.of(),
                    Set.of(),
                    null,
                    null);
            String driveClass = Objects.requireNonNullElse(demand.driveClass(), "");
            Placement withoutData = new Placement(view);
            withoutData.assumeClass(empty, driveClass);
            placement.assumeClass(empty, driveClass);
            space.assumeClass(driveClass);
            placement.avoid((member, it) -> space.obstacle(member, it, Kind.COPY, demand.data()));
            VolumeRecord volume = placement.fill(empty);
            // The creation decides about the hosts that could not take even an empty volume.
            int least = partial ? 1 : withoutData.fill(empty).hosts().size();
            if (volume.hosts().size() < least) {
                throw new IOException("too few hosts can take the volume %s (%s); add hosts or space%s"
                        .formatted(
                                demand.name(),
                                placement.obstacles(volume),
                                least > 1 ? ", or pass a lower --replicas" : ""));
            }
            volume.hosts().forEach(it -> space.add(it, volume, Kind.COPY, demand.data()));
            placement.addData(volume, demand.data());
            counts.put(demand.name(), volume.hosts().size());
        }
        return counts;
    }

    private void expect(ExpectedWrites.Request request) throws IOException, InterruptedException {
        VolumeRecord volume = host.view().catalog().select(request.volume());
        host.pool()
                .expectedWrites()
                .expect(
                        volume,
                        host.pool().usedBytes(volume) + request.bytes(),
                        () -> isBeingWritten(host.view(), volume));
    }

    /// Whether this host's replica is being imported, cloned, restored, reverted or built.
    private boolean isBeingWritten(ClusterView view, VolumeRecord volume) {
        return view.catalog()
                .current(volume)
                .filter(it -> it.hosts().contains(host.name()))
                .filter(it -> it.origin() != null
                        || Clone.of(view.catalog(), it)
                                .filter(clone -> clone.filling().contains(host.name()))
                                .isPresent()
                        || new SnapshotIndex(view.catalog()).beforeRestore(it).isPresent()
                        || view.membership(it)
                                .filter(members -> members.revertTo().isPresent()
                                        || !members.inSync().contains(host.name()))
                                .isPresent())
                .isPresent();
    }

    /// The replica needs the space for as long as the snapshot of the overwritten data exists.
    private void exclude(ExpectedWrites.Request request) throws IOException, InterruptedException {
        Catalog catalog = host.store().refresh().catalog();
        VolumeRecord volume = catalog.select(request.volume());
        Snapshot kept = new SnapshotIndex(catalog)
                .beforeRestore(volume)
                .orElseThrow(() -> new IOException("%s is not being restored".formatted(volume.name())));
        host.pool()
                .expectedWrites()
                .exclude(
                        volume,
                        request.bytes(),
                        () -> new SnapshotIndex(host.view().catalog())
                                .find(volume, kept.id())
                                .isPresent());
    }
}
