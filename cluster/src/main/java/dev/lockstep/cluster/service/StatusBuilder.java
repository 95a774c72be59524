package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.Problem;
import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RebuildSettings;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.plan.Maintenance;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.Reachability;
import dev.lockstep.cluster.snapshot.Clone;
import dev.lockstep.cluster.snapshot.Copies;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Combines the catalog with the hosts' reports into the status that users see. It does no I/O.
final class StatusBuilder {
    private final ClusterView view;
    private final Map<String, HostReport> reports;
    private final Address export;
    private final Placement placement;
    private final Reachability links;
    private final Copies snapshots;

    /// @param reports the reports of the hosts that have responded
    /// @param export the address at which this host serves the volumes
    StatusBuilder(ClusterView view, Map<String, HostReport> reports, Address export) {
        this.view = view;
        this.reports = reports;
        this.export = export;
        placement = new Placement(view);
        links = new Reachability(view);
        snapshots = HostReport.copies(view, reports);
    }

    /// Returns the status of the cluster.
    ///
    /// @param hostFault why this host can change nothing; null if it can
    ClusterStatus cluster(String self, @Nullable String hostFault, List<GuestStatus> guests) {
        String fault = hostFault == null ? null : withRemedy(hostFault);
        Catalog catalog = view.catalog();
        List<VolumeStatus> volumes =
                catalog.volumes().values().stream().map(this::volume).toList();
        List<ClusterStatus.HostStatus> hosts =
                catalog.presentHosts().stream().map(host -> host(host, volumes)).toList();
        List<String> attention = new ArrayList<>(Stream.ofNullable(fault).toList());
        catalog.faults()
                .forEach((key, reason) -> attention.add(
                        "the catalog key %s is invalid (%s); correct it in etcd".formatted(Names.quote(key), reason)));
        catalog.presentHosts().forEach(host -> attention.addAll(hostNotes(host)));
        attention.addAll(LinkWatch.notes(view, reports.keySet()));
        ClusterShutdown.note(view).ifPresent(attention::add);
        volumes.forEach(volume ->
                volume.notes().forEach(note -> attention.add("volume %s: %s".formatted(volume.name(), note))));
        guests.forEach(guest ->
                guest.notes().forEach(note -> attention.add("guest %s: %s".formatted(guest.name(), note))));
        long rebuildRate = RebuildSettings.of(catalog).bytesPerSecond();
        return new ClusterStatus(
                catalog.clusterId(),
                self,
                fault,
                view.isCurrent() ? view.planner().orElse(null) : null,
                catalog.version() == 0 ? 0 : catalog.settings().replaceAfterSeconds(),
                rebuildRate == 0 ? null : rebuildRate,
                hosts,
                volumes,
                guests,
                List.of(),
                attention,
                attention.stream().map(it -> Problem.warning("other", it)).toList(),
                null);
    }

    /// Corrects the advice in a fault if `cluster recover` would be rejected, because it cannot read every pool.
    private String withRemedy(String fault) {
        List<String> unread = view.catalog().presentHosts().stream()
                .map(HostRecord::name)
                .filter(name -> !reports.containsKey(name) || reports.get(name).poolFault() != null)
                .toList();
        if (view.catalog().version() == 0) {
            return fault.replace(
                    CatalogStore.RECOVER_ADVICE,
                    "on a host whose pool has the catalog, " + CatalogStore.RECOVER_ADVICE);
        }
        return unread.isEmpty()
                ? fault
                : fault.replace(
                        CatalogStore.RECOVER_ADVICE,
                        "first bring back the service and the pool of %s. If that is impossible, run `lockstep cluster recover --force`"
                                .formatted(String.join(", ", unread)));
    }

    private ClusterStatus.HostStatus host(HostRecord host, List<VolumeStatus> volumes) {
        HostReport report = reports.get(host.name());
        long replicas = view.catalog().volumes().values().stream()
                .filter(volume -> view.needs(host.name(), volume))
                .count();
        long primaries = volumes.stream()
                .filter(volume -> host.name().equals(volume.primary()))
                .count();
        HostVersion version = HostVersion.of(view, host.name());
        return new ClusterStatus.HostStatus(
                host.name(),
                host.zone(),
                host.monitor(),
                report != null,
                host.mode(),
                host.capacityBytes() > 0 || report == null ? host.capacityBytes() : report.totalBytes(),
                report == null ? 0 : report.freeBytes(),
                placement.provisionedBytes(host.name()),
                (int) replicas,
                (int) primaries,
                view.online().containsKey(host.name()),
                version.release(),
                version.format());
    }

    private List<String> hostNotes(HostRecord host) {
        HostReport report = reports.get(host.name());
        boolean leased = view.online().containsKey(host.name());
        if (report == null && !links.links(host.name()).unreachable().isEmpty()) {
            // It runs, and the notes on the links name it.
            return List.of();
        }
        if (report == null) {
            return List.of("host %s is offline; start its service%s".formatted(host.name(), removal(host.name())));
        }
        List<String> notes = new ArrayList<>();
        if (view.isCurrent() && !leased) {
            notes.add("host %s responds, but has no lease; check its connection to etcd".formatted(host.name()));
        }
        if (report.poolFault() != null) {
            notes.add("host %s: %s".formatted(host.name(), report.poolFault()));
        }
        ReplicaSpace.hostNote(host.name(), report).ifPresent(notes::add);
        report.orphans()
                .forEach(path -> notes.add(
                        "host %s has the replica %s, which is not in the catalog; it is kept until you delete it"
                                .formatted(host.name(), path)));
        return notes;
    }

    /// Returns the advice to remove an offline host; empty if the command would be rejected.
    private String removal(String host) {
        ClusterView confirmed = HostReport.confirm(view, reports);
        if (!view.isCurrent()
                || Maintenance.removalObstacle(confirmed, host, true).isPresent()
                || snapshots.soleCopyOn(host).isPresent()) {
            return "";
        }
        return ", or run `lockstep cluster remove %s%s` if it is permanently lost"
                .formatted(
                        host,
                        Maintenance.removalObstacle(confirmed, host, false).isPresent() ? " --force" : "");
    }

    VolumeStatus volume(VolumeRecord volume) {
        Map<String, HostReport.VolumeReport> byHost = new TreeMap<>();
        reports.forEach((host, report) ->
                Optional.ofNullable(report.volumes().get(volume.id())).ifPresent(it -> byHost.put(host, it)));
        Optional<HostReport.NodeReport> primary = HostReport.primary(reports.values(), view, volume);
        Optional<Membership> membership =
                primary.map(it -> it.facts().membership()).or(() -> view.membership(volume));
        Set<String> hosts = new LinkedHashSet<>(volume.hosts());
        membership.ifPresent(it -> it.members().forEach(member -> hosts.add(member.name())));
        List<VolumeStatus.Replica> members = hosts.stream()
                .map(host -> replica(volume, host, byHost.get(host), primary))
                .toList();
        int inSync = (int)
                members.stream().filter(it -> it.state().equals("in-sync")).count();
        VolumeStatus.Health health = health(volume, primary, inSync);
        long sizeBytes = primary.map(it -> it.facts().sizeBytes()).orElse(volume.sizeBytes());
        ScrubReport scrub = new ScrubReport(view, volume);
        VolumeSettings settings = VolumeSettings.of(view.catalog(), volume);
        return new VolumeStatus(
                volume.name(),
                volume.id(),
                sizeBytes,
                volume.replicas(),
                inSync,
                scrub.health(health),
                primary.map(it -> it.facts().membership().primary()).orElse(null),
                byHost.values().stream()
                        .mapToInt(HostReport.VolumeReport::clients)
                        .sum(),
                view.catalog().guestOf(volume.name()).orElse(null),
                new NbdUri(export, volume.name()).format(),
                scrub.health(health) == VolumeStatus.Health.HEALTHY
                        && members.size() == volume.replicas()
                        && volume.hosts().size() == volume.replicas()
                        && snapshots.isSettled(volume)
                        && Clone.of(view.catalog(), volume).isEmpty()
                        && sizeBytes >= volume.sizeBytes(),
                members,
                scrub.status(),
                new VolumeStatus.Limits(settings.iops(), settings.bytesPerSecond()),
                Stream.concat(notes(volume, health, inSync, byHost).stream(), scrub.notes().stream())
                        .toList());
    }

    private VolumeStatus.Replica replica(
            VolumeRecord volume,
            String host,
            HostReport.@Nullable VolumeReport report,
            Optional<HostReport.NodeReport> primary) {
        Optional<HostReport.Progress> resync = primary.map(it -> it.resyncs().get(host));
        String state;
        if (!reports.containsKey(host)) {
            state = "offline";
        } else if (report != null && report.failure() != null) {
            state = "failed";
        } else if (primary.filter(it -> it.facts().inSync().contains(host)).isPresent()) {
            state = "in-sync";
        } else {
            state = resync.isPresent() ? "syncing" : primary.isPresent() ? "out-of-sync" : "waiting";
        }
        HostReport.Progress progress = resync.orElse(new HostReport.Progress(0, 0));
        return new VolumeStatus.Replica(
                host, state, !volume.hosts().contains(host), progress.copiedBytes(), progress.totalBytes());
    }

    private static VolumeStatus.Health health(
            VolumeRecord volume, Optional<HostReport.NodeReport> primary, int inSync) {
        if (volume.origin() != null) {
            return VolumeStatus.Health.CREATING;
        }
        if (primary.isEmpty() || primary.get().holdsWrites() || inSync == 0) {
            return VolumeStatus.Health.UNAVAILABLE;
        }
        if (inSync >= volume.replicas()) {
            return VolumeStatus.Health.HEALTHY;
        }
        return primary.get().resyncs().isEmpty() ? VolumeStatus.Health.DEGRADED : VolumeStatus.Health.REBUILDING;
    }

    private List<String> notes(
            VolumeRecord volume, VolumeStatus.Health health, int inSync, Map<String, HostReport.VolumeReport> byHost) {
        List<String> notes = new ArrayList<>();
        switch (health) {
            case UNAVAILABLE ->
                notes.add(new Diagnosis(view, volume, reports)
                        .explain(view.fault() == null ? null : withRemedy(view.fault())));
            case DEGRADED, REBUILDING -> {
                notes.add("%d of %d replicas are in sync".formatted(inSync, volume.replicas()));
                HostReport.primary(reports.values(), view, volume)
                        .flatMap(it -> new Diagnosis(view, volume, reports)
                                .explainSplitBrain(it.facts().membership().primary()))
                        .ifPresent(notes::add);
            }
            case CREATING, HEALTHY -> {}
        }
        byHost.forEach((host, report) -> Stream.of(report.failure(), report.obstacle())
                .filter(Objects::nonNull)
                .forEach(reason -> notes.add("on %s: %s".formatted(host, reason))));
        LinkWatch.note(view, links, volume).ifPresent(notes::add);
        ReplicaSpace.volumeNote(volume, reports).ifPresent(notes::add);
        notes.addAll(snapshots.notes(volume));
        if (view.isCurrent()
                && volume.origin() == null
                && health != VolumeStatus.Health.UNAVAILABLE
                && view.membership(volume).isEmpty()) {
            notes.add(
                    "etcd has lost its membership record; it cannot fail over until its members have stored it again");
        }
        boolean needsHost = volume.hosts().size() < volume.replicas()
                || volume.hosts().stream()
                        .anyMatch(host -> !reports.containsKey(host) || view.mode(host) == HostRecord.Mode.EVACUATED);
        if (needsHost && view.isCurrent() && placement.choose(volume, List.of()).isEmpty()) {
            notes.add("no host can take a new replica: " + placement.obstacles(volume));
        }
        List<String> sharing = volume.hosts().stream()
                .filter(host -> placement.neighbours(host, volume.hosts()) > 0)
                .toList();
        if (!sharing.isEmpty()) {
            notes.add("the replicas on %s share a zone".formatted(String.join(" and ", sharing)));
        }
        return notes;
    }
}
