package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.Locality;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.PoolUsage;
import dev.lockstep.cluster.plan.SpaceGauge;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/// One run of `volume move`, which stores the replica's next host or drive in the catalog.
final class ReplicaMove {
    private final LocalHost host;
    private final VolumeCalls.Move request;

    /// The reply of each host that has been asked, so that the transaction need not wait for it.
    private final Map<String, Optional<PoolUsage>> pools = new HashMap<>();

    ReplicaMove(LocalHost host, VolumeCalls.Move request) {
        this.host = host;
        this.request = request;
    }

    void run() throws IOException, InterruptedException {
        HostCalls.awaitLeases(host, it -> request.to() == null || it.equals(request.to()));
        ClusterView _ = SpaceMeter.update(host, this::decide);
    }

    private CatalogEdit decide(ClusterView view, SpaceGauge gauge) throws IOException {
        VolumeRecord volume = VolumeCommands.findComplete(view, request.name());
        VolumeCommands.requireNoDifference(view, volume);
        String from = request.from();
        if (!volume.hosts().contains(from)) {
            throw new IOException("%s has no replica of it; its replicas are on %s"
                    .formatted(Names.quote(from), String.join(", ", volume.hosts())));
        }
        Placement placement = new Placement(view, gauge);
        String named = request.drive();
        if (from.equals(Objects.requireNonNullElse(request.to(), named == null ? "" : from))) {
            return changeDrive(
                    view,
                    volume,
                    placement,
                    named == null ? otherDrive(view, volume, placement) : find(view, from, named));
        }
        String to = request.to();
        if (to == null) {
            // The operator has named the host that gives the replica up, so its own drives come last.
            Optional<String> further = placement.choose(
                    volume,
                    volume.hosts().stream().filter(it -> !it.equals(from)).toList());
            if (further.isEmpty()) {
                return changeDrive(view, volume, placement, otherDrive(view, volume, placement));
            }
            to = further.get();
        }
        return changeHost(view, volume, placement, to);
    }

    private DriveRecord otherDrive(ClusterView view, VolumeRecord volume, Placement placement) throws IOException {
        String from = request.from();
        Optional<DriveRecord> current = ReplicaDrive.of(view.catalog(), from, volume);
        Optional<DriveRecord> best = placement.chooseDrive(from, volume, it -> !current.equals(Optional.of(it)));
        if (best.isPresent()) {
            return best.get();
        }
        if (request.to() == null) {
            throw new IOException(
                    "no host can take the replica: %s; add a host or space".formatted(placement.obstacles(volume)));
        }
        throw new IOException("%s has a replica already, and %s; add a drive there, or choose another host"
                .formatted(from, placement.driveObstacles(from, volume)));
    }

    private CatalogEdit changeHost(ClusterView view, VolumeRecord volume, Placement placement, String to)
            throws IOException {
        Optional<String> obstacle = volume.hosts().contains(to)
                ? Optional.of(to + " has a replica already")
                : placement.obstacle(view.host(to), volume);
        if (obstacle.isPresent()) {
            throw new IOException(obstacle.get() + "; choose another host");
        }
        Catalog catalog = view.catalog();
        CatalogEdit edit = new CatalogEdit();
        String named = request.drive();
        if (named != null) {
            DriveRecord target = find(view, to, named);
            if (DriveRecord.of(catalog, to).size() > 1) {
                edit = request(view, volume, placement, target);
            }
        }
        return VolumeSettings.of(catalog, volume)
                .withMove(request.from(), request.to())
                .withPlacedFor(
                        view.membership(volume).flatMap(Locality::guestHost).orElse(""))
                .addTo(edit.put(placement.move(volume, request.from(), to)), catalog, volume);
    }

    /// Naming the replica's own drive withdraws an earlier request.
    private CatalogEdit changeDrive(ClusterView view, VolumeRecord volume, Placement placement, DriveRecord target)
            throws IOException {
        Catalog catalog = view.catalog();
        String from = request.from();
        if (ReplicaDrive.of(catalog, from, volume).equals(Optional.of(target))) {
            if (DriveRequest.of(catalog, from, volume).isEmpty()) {
                throw new IOException("its replica on %s is on that drive already; choose another one".formatted(from));
            }
            return new CatalogEdit().delete(DriveRequest.key(from, volume));
        }
        if (ReplicaDrive.isMoving(catalog, from, volume)) {
            throw new IOException(
                    "its replica on %s is changing its drive; try again when that is complete".formatted(from));
        }
        return VolumeSettings.of(catalog, volume)
                .withMove(from, from)
                .addTo(request(view, volume, placement, target), catalog, volume);
    }

    private CatalogEdit request(ClusterView view, VolumeRecord volume, Placement placement, DriveRecord target)
            throws IOException {
        String name = target.host();
        List<HostRecord> asked = view.catalog().presentHosts(it -> it.equals(name) && view.isOnline(it));
        PoolUsage _ = pools.computeIfAbsent(
                        name,
                        _ -> Optional.ofNullable(ReplicaSpace.pools(host, asked).get(name)))
                .orElseThrow(
                        () -> new IOException("%s does not respond; start it, or choose another host".formatted(name)));
        Optional<String> obstacle = placement.obstacle(target, volume);
        if (obstacle.isPresent()) {
            throw new IOException(obstacle.get() + "; choose another drive");
        }
        return DriveRequest.addTo(new CatalogEdit(), view.catalog(), volume, target, DriveRequest.Cause.OPERATOR);
    }

    /// A drive that is being removed may have the path of its replacement.
    private static DriveRecord find(ClusterView view, String name, String pathOrId) throws IOException {
        return DriveRecord.of(view.catalog(), name).stream()
                .filter(it -> it.id().equals(pathOrId)
                        || Path.of(view.driveReport(it).map(DriveReport::path).orElse(it.path()))
                                .normalize()
                                .equals(Path.of(pathOrId).normalize()))
                .min(Comparator.comparing(DriveRecord::removing))
                .orElseThrow(() -> new IOException("%s has no drive %s; see `lockstep cluster drive list`"
                        .formatted(name, Names.quote(pathOrId))));
    }
}
