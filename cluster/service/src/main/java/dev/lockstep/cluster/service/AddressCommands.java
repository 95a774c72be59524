package dev.lockstep.cluster.service;

import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.etcd.EtcdHealth;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.setup.AddressChange;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// The checks that an [AddressChange] requests before and after it restarts a host.
record AddressCommands(LocalHost host, EtcdMembers etcd, GuestService guests) {
    private record Probe(
            @Argument("The addresses of monitors.") List<String> addresses) {}

    private static final Call<Probe, String[]> PROBE = Call.command(
            "x-host-address-probe",
            "Returns the addresses that this host cannot connect to.",
            Probe.class,
            String[].class);

    List<Command<?>> commands() {
        return List.of(
                AddressChange.CHECK.perform(this::check),
                AddressChange.REMAINING.serve(_ -> remaining()),
                PROBE.serve(this::probe),
                etcd.command());
    }

    private void check(AddressChange.Check request) throws IOException, InterruptedException {
        ClusterView view = host.newestView();

        if (KeyRecord.of(view.catalog())
                        .filter(it -> it.phase() != KeyRecord.Phase.DONE)
                        .isPresent()
                && view.isOnline(request.name())) {
            throw new IOException("the key is being replaced; complete that with `lockstep cluster rotate-key`");
        }
        requireUnused(view, view.host(request.name()), request.listen());
        Map<String, HostReport> reports = HostCalls.reports(host, view);
        List<HostRecord> others =
                view.catalog().presentHosts(it -> !it.equals(request.name()) && reports.containsKey(it));
        Map<String, String[]> probes = host.peers().gather(others, PROBE, new Probe(request.probed()));
        for (Map.Entry<String, String[]> probe : probes.entrySet()) {
            if (probe.getValue().length > 0) {
                throw new IOException("%s cannot connect to %s; check the routes and the firewalls"
                        .formatted(probe.getKey(), String.join(", ", probe.getValue())));
            }
        }
        List<String> risks = risksToCluster(view, request.name(), probes.keySet());
        if (reports.containsKey(request.name()) && view.isOnline(request.name())) {
            risks.addAll(risksToClients(view, request.name(), probes.keySet()));
        }
        if (!risks.isEmpty() && !request.force()) {
            throw new IOException(String.join("; ", risks) + ". To proceed nevertheless, pass --force");
        }
    }

    /// etcd's members are assigned to the hosts by IP address, so another port does not make an address unused.
    private static void requireUnused(ClusterView view, HostRecord moving, String listen) throws IOException {
        String ip = EtcdMembers.ip(listen);
        boolean keepsIp = ip.equals(EtcdMembers.ip(moving.listen()));
        Optional<Member> owner = Stream.concat(
                        view.catalog().presentHosts().stream().map(HostRecord::toMember),
                        view.catalog().volumes().values().stream()
                                .flatMap(it -> view.membership(it).stream())
                                .flatMap(it -> it.members().stream()))
                .filter(it -> !it.name().equals(moving.name()))
                .filter(it -> keepsIp
                        ? it.listen().equals(listen)
                        : EtcdMembers.ip(it.listen()).equals(ip))
                .findFirst();
        if (owner.isPresent()) {
            throw new IOException("the cluster has the host %s at that address; choose another"
                    .formatted(owner.get().name()));
        }
    }

    private List<String> risksToCluster(ClusterView view, String name, Set<String> responding)
            throws InterruptedException {
        List<String> risks = new ArrayList<>();
        view.catalog()
                .presentNames(it -> !it.equals(name) && !responding.contains(it))
                .forEach(it -> risks.add("%s does not respond, so start it first".formatted(it)));
        // etcd's only member cannot be renumbered without an outage, which may have begun already.
        if (!EtcdMembers.hostsOfMembers(view, host.config().etcd()).equals(List.of(List.of(name)))) {
            EtcdHealth health = etcd.examine().await(view).health();
            Stream.of(view.faultNote(), health.fault())
                    .filter(Objects::nonNull)
                    .findFirst()
                    .ifPresent(it -> risks.add(it.text()));
            if (health.dependsOn(name)) {
                risks.add("etcd has no majority without this host, so start or add another member first");
            }
        }
        return risks;
    }

    /// A volume with one replica is not listed, because nothing can spare it the pause.
    private List<String> risksToClients(ClusterView view, String name, Set<String> responding) {
        List<String> risks = new ArrayList<>();
        guests.status(view).stream()
                .filter(it -> it.isActiveOn(name))
                .findFirst()
                .ifPresent(it -> risks.add("the guest %s would wait, so run `lockstep cluster drain %s` first"
                        .formatted(it.name(), name)));
        VolumeClaim.heldBy(view.catalog(), name).stream()
                .findFirst()
                .ifPresent(it -> risks.add("the mount of %s would wait, so unmount it first".formatted(it)));
        view.catalog().volumes().values().stream()
                .filter(volume -> volume.replicas() > 1
                        && view.membership(volume)
                                .filter(it -> it.inSync().contains(name)
                                        && it.inSync().stream()
                                                        .filter(responding::contains)
                                                        .count()
                                                < it.minimum())
                                .isPresent())
                .findFirst()
                .ifPresent(it -> risks.add("the volume %s cannot serve without this host, so wait until it is healthy"
                        .formatted(it.name())));
        return risks;
    }

    private String[] probe(Probe request) throws IOException, InterruptedException {
        return Task.map(request.addresses(), address -> {
                    try (var _ = host.peers().network().connect(Address.parse(address), Call.TIMEOUT)) {
                        return Optional.<String>empty();
                    } catch (IOException _) {
                        return Optional.of(address);
                    }
                })
                .stream()
                .flatMap(Optional::stream)
                .toArray(String[]::new);
    }

    private String[] remaining() throws InterruptedException {
        ClusterView view = host.newestView();
        if (!view.isCurrent() || !host.isRegistered(view)) {
            return new String[] {Objects.toString(host.fault(view), "this host has no lease in etcd yet")};
        }
        List<String> remaining = new ArrayList<>();
        if (etcd.isRenumbering()
                || etcd.examine().await(view).health().members().stream()
                        .anyMatch(it -> it.hosts().contains(host.name()) && !it.online())) {
            remaining.add("etcd does not run at this host's address yet");
        }
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            if (view.membership(volume)
                    .flatMap(it -> it.member(host.name()))
                    .filter(it -> !it.equals(host.config().toRecord().toMember()))
                    .isPresent()) {
                remaining.add("the volume %s waits for a primary that stores the address".formatted(volume.name()));
            }
        }
        return remaining.toArray(String[]::new);
    }
}
