package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.ClusterStatus.HostStatus;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.etcd.EtcdHealth;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.report.VolumeStatus.Health;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Stream;

/// Drains a host, and removes it from the cluster.
///
/// @param restartsGuests whether a guest that cannot migrate is shut down, and started on another host
/// @param progress receives warnings, and at each poll what the procedure is waiting for
public record DrainProcedure(ClusterClient client, String host, boolean restartsGuests, Consumer<String> progress) {
    public DrainProcedure(ClusterClient client, String host, Consumer<String> progress) {
        this(client, host, false, progress);
    }

    /// The number of the members of the etcd that `cluster init` has configured, before and after a removal.
    public record Removal(int etcdMembersBefore, int etcdMembersAfter) {}

    /// Drains the host, and warns if etcd depends on it.
    ///
    /// @param waits whether to return only when the drain is complete. It then fails if a guest cannot leave
    public void drain(boolean replicas, boolean force, boolean waits) throws IOException, InterruptedException {
        if (waits) {
            drainAndWait(replicas, force);
        } else {
            client.drain(host, replicas, force);
        }
        ClusterStatus status = client.status();
        List<String> held = heldVolumes(status).map(VolumeStatus::name).toList();
        if (!held.isEmpty()) {
            progress.accept(
                    "warning: %s still holds %s. A mount does not move: it waits while the service is stopped, and is unmounted when the host shuts down"
                            .formatted(host, String.join(", ", held)));
        }
        if (heldVolumes(status).anyMatch(it -> it.claimOwner() == ClaimOwner.ORCHESTRATOR)) {
            progress.accept("To move the volumes of pods or tasks, drain the node in their orchestrator too");
        }
        EtcdHealth etcd = status.etcd();
        if (etcd != null && etcd.dependsOn(host)) {
            progress.accept(
                    "warning: etcd has no majority without its member on %s. While that is stopped, healthy volumes keep serving, but nothing fails over and commands are rejected"
                            .formatted(host));
        }
    }

    private Stream<VolumeStatus> heldVolumes(ClusterStatus status) {
        return status.volumes().stream().filter(it -> host.equals(it.holder()));
    }

    /// Moves everything off the host unless forced, and removes it.
    public Removal remove(boolean force) throws IOException, InterruptedException {
        Optional<VolumeStatus> held =
                force ? Optional.empty() : heldVolumes(client.status()).findFirst();
        if (held.isPresent()) {
            throw new IOException("cannot remove the host %s: %s"
                    .formatted(Names.quote(host), held.get().describeClaim()));
        }
        warnAboutClients(force);
        if (!force) {
            drainAndWait(true, false);
        }
        int before = client.status().fault() == null ? client.etcdMembers().size() : 0;
        try {
            client.remove(host, force);
        } catch (IOException e) {
            String remedy = ". The host stays drained until you run `lockstep cluster resume %s`".formatted(host);
            throw force ? e : new IOException(e.getMessage() + remedy, e);
        }
        return new Removal(before, client.etcdMembers().size());
    }

    /// Returns the host's part of a status.
    public HostStatus find(ClusterStatus status) throws IOException {
        return status.hosts().stream()
                .filter(each -> each.name().equals(host))
                .findFirst()
                .orElseThrow(
                        () -> new IOException("the cluster has no host %s; `lockstep cluster status` lists the hosts"
                                .formatted(Names.quote(host))));
    }

    /// Drains the host, and waits until it has no guests, no primaries and, if it is being evacuated, no replicas.
    /// The volumes of which it was the primary must serve again, because they depend on it until then.
    private void drainAndWait(boolean replicas, boolean force) throws IOException, InterruptedException {
        List<String> handedOver = client.status().volumes().stream()
                .filter(volume -> host.equals(volume.primary()) && volume.health() != Health.UNAVAILABLE)
                .map(VolumeStatus::id)
                .toList();
        client.drain(host, replicas, force);
        GuestDrain guests = new GuestDrain(client, host, restartsGuests, progress);
        Waiting.until(() -> remaining(client.status(), guests, handedOver), progress);
    }

    private String remaining(ClusterStatus status, GuestDrain guests, List<String> handedOver)
            throws IOException, InterruptedException {
        HostStatus drained = find(status);
        if (drained.mode() == HostRecord.Mode.ACTIVE) {
            throw new IOException("the drain of %s was ended by `lockstep cluster resume`".formatted(host));
        }
        String guest = guests.remaining(status.guests(), drained.mode() == HostRecord.Mode.EVACUATED);
        if (!guest.isEmpty()) {
            return guest;
        }
        if (drained.mode() == HostRecord.Mode.EVACUATED && drained.replicas() > 0) {
            String detail = Waiting.detail(
                    status,
                    volume -> volume.members().stream().anyMatch(it -> it.host().equals(host)));
            return "%s has %d replicas left%s".formatted(host, drained.replicas(), detail);
        }
        if (drained.primaries() > 0) {
            String detail = Waiting.detail(status, it -> host.equals(it.primary()));
            return "%s has %d primaries left%s".formatted(host, drained.primaries(), detail);
        }
        return status.volumes().stream()
                .filter(it -> handedOver.contains(it.id()) && it.health() == Health.UNAVAILABLE)
                .findFirst()
                .map(volume -> "the volume %s waits for its new primary".formatted(volume.name()))
                .orElse("");
    }

    /// The drain migrates the guests, unless the removal is forced.
    private void warnAboutClients(boolean force) throws IOException, InterruptedException {
        List<String> used = volumesWithClients();
        List<String> losing = used.isEmpty()
                ? used
                : client.status().volumes().stream()
                        .filter(volume -> used.contains(volume.name()) && (force || volume.guest() == null))
                        .map(VolumeStatus::name)
                        .toList();
        if (!losing.isEmpty()) {
            progress.accept("warning: clients on %s use %s, and lose access; connect them to another host"
                    .formatted(host, String.join(", ", losing)));
        }
    }

    /// Returns the volumes that have clients on the host; none if the host cannot report them.
    private List<String> volumesWithClients() throws IOException, InterruptedException {
        return List.of(client.call(ClusterCalls.CLIENT_LIST, new ClusterCalls.Named(host)));
    }
}
