package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.claim.MountServerLink;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Supplier;

/// A host's mount server without a kernel: it has the real [ClaimedDisk]s, and outlives the service.
public final class SimulatedMounts implements MountServerLink {
    private final SimulatedHost host;

    /// By the claim's ID.
    private final Map<String, ClaimedDisk> disks = new TreeMap<>();

    /// The volume's name for each claim's ID.
    private final Map<String, String> volumes = new TreeMap<>();

    /// What each freeze does before it returns.
    private Task.Action onFreeze = () -> {};

    private boolean frozen;

    SimulatedMounts(SimulatedHost host) {
        this.host = host;
    }

    /// Claims a volume, and returns its disk.
    public ClaimedDisk map(String volume, boolean force) throws IOException, InterruptedException {
        try (ClusterClient client = host.client()) {
            VolumeClaim claim = client.call(ClaimCalls.CLAIM, new ClaimCalls.Claim(volume, null, force));
            ClaimedDisk disk = createDisk(volume, claim.id());
            disks.put(claim.id(), disk);
            volumes.put(claim.id(), volume);
            disk.start();
            return disk;
        }
    }

    private ClaimedDisk createDisk(String volume, String claim) {
        return new ClaimedDisk(volume, claim, host::client, host.network(), Site.EXPORT, () -> {});
    }

    /// Ends a disk as a crash of the mount server does, and returns the step with which the next server takes it back.
    public Supplier<ClaimedDisk> crash(ClaimedDisk disk) {
        String claim = disks.entrySet().stream()
                .filter(it -> it.getValue().equals(disk))
                .findFirst()
                .orElseThrow()
                .getKey();
        String generation = Objects.requireNonNull(disk.safeGeneration());
        disks.remove(claim);
        disk.close();
        return () -> {
            ClaimedDisk next = createDisk(Objects.requireNonNull(volumes.get(claim)), claim);
            next.inherit(generation, disk.size());
            disks.put(claim, next);
            Task<?> _ = Task.run("take back", next::connect);
            return next;
        };
    }

    /// Closes a disk, and releases its volume.
    public void unmap(String volume, ClaimedDisk disk) throws IOException, InterruptedException {
        disk.close();
        disks.values().remove(disk);
        try (ClusterClient client = host.client()) {
            var _ = client.call(ClaimCalls.RELEASE, new ClaimCalls.Release(volume, host.name(), false));
        }
    }

    /// Returns the disks of a volume, including those that have failed or are still connecting.
    public List<ClaimedDisk> disks(String volume) {
        return disks.entrySet().stream()
                .filter(it -> volume.equals(volumes.get(it.getKey())))
                .map(Map.Entry::getValue)
                .toList();
    }

    public void onFreeze(Task.Action action) {
        onFreeze = action;
    }

    /// Whether a freeze has had no thaw. Unlike a real one, it does not end by itself.
    public boolean isFrozen() {
        return frozen;
    }

    void powerOff() {
        disks.values().forEach(ClaimedDisk::close);
        disks.clear();
    }

    @Override
    public Optional<Connection> connect() {
        if (disks.isEmpty()) {
            return Optional.empty();
        }
        QmpServer server = new QmpServer(BuildVersion.qmpVersion(), Time::now);
        ClaimCalls.DEVICES
                .serve(_ -> disks.entrySet().stream()
                        .map(it ->
                                new ClaimCalls.Device(it.getKey(), it.getValue().failure()))
                        .toArray(ClaimCalls.Device[]::new))
                .register(server);
        ClaimCalls.REVOKE
                .perform(it ->
                        Optional.ofNullable(disks.get(it.claim())).ifPresent(disk -> disk.fail(ClaimedDisk.REVOKED)))
                .register(server);
        ClaimCalls.FREEZE
                .serve(it -> {
                    frozen = disks.containsKey(it.claim());
                    onFreeze.run();
                    return new ClaimCalls.Applied(frozen);
                })
                .register(server);
        ClaimCalls.THAW.perform(_ -> frozen = false).register(server);
        return Optional.of(Connection.to(server));
    }
}
