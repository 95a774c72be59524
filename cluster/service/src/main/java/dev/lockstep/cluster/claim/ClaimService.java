package dev.lockstep.cluster.claim;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.cluster.volume.VolumeFence;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.PacedTask;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;

/// One host's part in the claims. It fences the volumes of which it is the primary, supervises those that it holds,
/// and disables its devices of those that it has lost. Thread-safe.
public final class ClaimService implements AutoCloseable {
    /// A promotion does not wake the loop.
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private static final Duration POLL_INTERVAL = Duration.ofMillis(20);

    private final LocalHost host;
    private final VolumeFence volumes;
    private final MountServerLink server;
    private final Loop loop = new Loop("claims", this::checkAll);

    /// By the claim's key. Only the loop uses it, and [#close] after its end.
    private final Map<String, PacedTask> tasks = new TreeMap<>();

    /// Keeps a check that has read an older view from supervising a volume after its revocation.
    private final Object supervising = new Object();

    public ClaimService(LocalHost host, VolumeFence volumes, MountServerLink server) {
        this.host = host;
        this.volumes = volumes;
        this.server = server;
    }

    public void start() {
        host.store().onChange(loop::wake);
        loop.start();
    }

    /// Returns why a host refuses ordinary clients of a volume; empty if it admits them.
    public static Optional<String> reservation(Catalog catalog, String volume, String self) {
        return VolumeClaim.held(catalog, volume)
                .map(VolumeClaim::describe)
                .or(() -> VolumeClaim.of(catalog, volume)
                        .filter(it -> it.former().containsKey(self))
                        .map(_ -> "the volume %s is being released; try again".formatted(volume)));
    }

    public List<Command<?>> commands() {
        ClaimCalls.Applied unmounted = new ClaimCalls.Applied(false);
        return List.of(
                ClaimCalls.BEGIN.serve(it -> begin(it.name())),
                ClaimCalls.CHECK.serve(this::check),
                ClaimCalls.DEVICES.serve(_ -> listDevices()),
                ClaimCalls.GROW_DEVICE.serve(this::grow),
                ClaimCalls.FREEZE.serve(it -> forward(ClaimCalls.FREEZE, it).orElse(unmounted)),
                ClaimCalls.THAW.serve(it ->
                        forward(ClaimCalls.THAW, it).orElseThrow(() -> new IOException("the mount server has ended"))));
    }

    private ClaimCalls.Applied grow(ClaimCalls.Held held) throws IOException, InterruptedException {
        Optional<ClaimCalls.Applied> applied = forward(ClaimCalls.GROW_DEVICE, held);
        if (applied.isEmpty() && server.hasLeftDevices()) {
            throw new IOException(MountServerLink.STOPPED);
        }
        return applied.orElse(new ClaimCalls.Applied(false));
    }

    /// A release trusts an empty list, and a mount server whose socket was deleted still has its devices.
    private ClaimCalls.Device[] listDevices() throws IOException, InterruptedException {
        Optional<ClaimCalls.Device[]> devices = forward(ClaimCalls.DEVICES, Call.NOTHING);
        if (devices.isPresent()) {
            return devices.get();
        }
        Catalog catalog = host.view().catalog();
        for (String volume : VolumeClaim.heldBy(catalog, host.name())) {
            requireNoClients(volume);
        }
        // A claim that outlasts the mount server has lost its device.
        return VolumeClaim.all(catalog).stream()
                .filter(it -> host.name().equals(it.holder()) && server.hasLeftDevices())
                .map(it -> new ClaimCalls.Device(it.id(), MountServerLink.STOPPED))
                .toArray(ClaimCalls.Device[]::new);
    }

    /// Calls the mount server; the result is empty if none is running.
    private <A extends Record, R> Optional<R> forward(Call<A, R> call, A arguments)
            throws IOException, InterruptedException {
        try (Connection connection = server.connect().orElse(null)) {
            return connection == null ? Optional.empty() : Optional.of(connection.call(call, arguments));
        }
    }

    private VolumeClaim begin(String volume) throws IOException, InterruptedException {
        VolumeClaim claim = ClaimCommands.require(current(), volume, host.name());
        requireNoClients(volume);
        // The new device has no caches, so an earlier loss of writes does not concern it.
        volumes.setSupervised(volume, false);
        for (Deadline deadline = Deadline.after(host.failoverTimeout()); !volumes.serves(volume, 0); ) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException("it is unavailable; see `lockstep volume status %s`".formatted(volume));
            }
        }
        return claim;
    }

    /// A connection counts until its last request has ended, so no earlier write is executed after this.
    private void requireNoClients(String volume) throws IOException, InterruptedException {
        for (Deadline deadline = Deadline.after(VolumeStatus.DISCONNECT_TIMEOUT);
                host.nodes().clients(volume) > 0; ) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException(
                        "it has clients or unfinished requests on %s; disconnect them, or wait until the volume is available"
                                .formatted(host.name()));
            }
        }
    }

    /// It needs no etcd: if this host's catalog is outdated, the fence rejects the writes.
    private ClaimCalls.Verdict check(ClaimCalls.Check request) throws IOException {
        ClusterView view;
        ServedVolume served;
        synchronized (supervising) {
            view = host.view();
            if (VolumeClaim.of(view.catalog(), request.name())
                    .filter(it -> it.id().equals(request.claim()))
                    .isEmpty()) {
                if (!view.isCurrent()) {
                    throw new IOException(view.fault());
                }
                return new ClaimCalls.Verdict(ClaimedDisk.REVOKED, null, false);
            }
            served = host.nodes()
                    .served(view.volume(request.name()).selector())
                    .orElseThrow(() -> new IOException("this host does not serve the volume yet"));
            served.requireGeneration(null);
            served.failureHold().setScope(FailureHold.Scope.NONE);
            served.setSupervised(true);
        }
        Identity now = host.nodes().clients(request.name()) == 0 ? null : served.history();
        WriteLoss loss = now == null || request.generation() == null
                ? WriteLoss.NONE
                : now.lossSince(new Identity(now.pair(), Nonce.parse(request.generation()), List.of(), 0));
        return new ClaimCalls.Verdict(
                loss == WriteLoss.ANY || served.hasLostWrites() ? ClaimedDisk.WRITES_LOST : null,
                now == null ? null : now.generation().toString(),
                loss != WriteLoss.NONE);
    }

    private ClusterView current() throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        if (!view.isCurrent()) {
            throw new IOException(view.fault());
        }
        return view;
    }

    private Duration checkAll() {
        ClusterView view = host.view();
        Catalog catalog = view.catalog();
        tasks.entrySet()
                .removeIf(it ->
                        !it.getValue().isBusy() && catalog.get(it.getKey()).isEmpty());
        Collection<VolumeClaim> claims = view.isCurrent() ? VolumeClaim.all(catalog) : List.of();
        for (VolumeClaim claim : claims) {
            nextStep(catalog, claim)
                    .ifPresent(step -> tasks.computeIfAbsent(
                                    claim.key(), _ -> new PacedTask("the claim on " + claim.volume(), loop::wake))
                            .offer(claim, () -> {
                                if (isStored(current(), claim)) {
                                    step.run();
                                }
                                return true;
                            }));
        }
        return claims.isEmpty() ? Loop.UNTIL_WOKEN : INTERVAL;
    }

    private Optional<Task.Action> nextStep(Catalog catalog, VolumeClaim claim) {
        if (catalog.volume(claim.volume(), claim.volumeId()).isEmpty()
                || catalog.guestOf(claim.volume()).isPresent()) {
            return Optional.of(() -> replace(claim, new CatalogEdit().delete(claim.key())));
        }
        Set<String> writers = claim.writers(catalog);
        if (volumes.writers(claim.volume())
                .filter(it -> !claim.fenced() || !it.equals(writers))
                .isPresent()) {
            return Optional.of(() -> {
                volumes.setWriters(claim.volume(), writers);
                replace(claim, claim.confirmation());
            });
        }
        return Optional.ofNullable(claim.former().get(host.name())).map(id -> () -> revoke(claim, id));
    }

    private void revoke(VolumeClaim claim, String id) throws IOException, InterruptedException {
        var _ = forward(ClaimCalls.REVOKE, new ClaimCalls.Held(id));
        synchronized (supervising) {
            volumes.setSupervised(claim.volume(), false);
        }
        requireNoClients(claim.volume());
        replace(claim, claim.withoutFormer(host.name()).toEdit());
    }

    private static boolean isStored(ClusterView view, VolumeClaim claim) {
        return view.catalog().record(claim.key(), VolumeClaim.class).equals(Optional.of(claim));
    }

    private void replace(VolumeClaim read, CatalogEdit edit) throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> isStored(view, read) ? edit : new CatalogEdit());
    }

    @Override
    public void close() {
        loop.close();
        tasks.values().forEach(PacedTask::interrupt);
    }
}
