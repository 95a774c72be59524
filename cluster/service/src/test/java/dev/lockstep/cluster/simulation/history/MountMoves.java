package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/// Mounts volumes through the real claims and [ClaimedDisk]s, and checks that only the last holder can write.
final class MountMoves {
    private static final Duration TIMEOUT = Duration.ofSeconds(15);

    private record Mount(SimulatedHost host, VolumeRecord volume, ClaimedDisk disk) {}

    private final Operator operator;
    private final Ledger ledger;
    private final VolumeMoves volumes;

    /// All that have succeeded, oldest first.
    private final List<Mount> mounts = new ArrayList<>();

    MountMoves(Operator operator, VolumeMoves volumes) {
        this.operator = operator;
        this.volumes = volumes;
        ledger = operator.ledger();
    }

    List<Move> all() {
        return List.of(
                new Move("mount", 1, () -> mount(operator.any(ledger.dataVolumes()), false)),
                new Move("write to a mount", 3, () -> write(anyMount())),
                new Move("take over a mount", 2, this::takeOver),
                new Move("unmount", 2, () -> {
                    Mount mount = anyMount();
                    unmount(mount.host(), mount.volume().name());
                }));
    }

    private Mount anyMount() throws IOException, InterruptedException {
        return operator.anyOrCreate(
                () -> mounts.stream()
                        .filter(it ->
                                it.host().mounts().disks(it.volume().name()).contains(it.disk()))
                        .toList(),
                () -> mount(volumes.anyFree(), false));
    }

    void mount(VolumeRecord volume, boolean force) throws IOException, InterruptedException {
        SimulatedHost host = operator.any(operator.runningHosts().stream()
                .filter(it -> it.mounts().disks(volume.name()).isEmpty())
                .toList());
        operator.log("on %s: mount %s, force %s", host.name(), volume.name(), force);
        operator.lastHost().set(host.name());
        Task<ClaimedDisk> mapping = Task.start("mount", () -> host.mounts().map(volume.name(), force));
        try {
            mounts.add(new Mount(host, volume, mapping.await(TIMEOUT, "the operator has interrupted it")));
        } finally {
            mapping.interrupt();
        }
        write(mounts.getLast());
    }

    /// A request that waits stays in flight during the next moves, as the kernel's does.
    private void write(Mount mount) throws IOException, InterruptedException {
        boolean isDeposed = mounts.stream()
                .skip(mounts.indexOf(mount) + 1L)
                .anyMatch(it -> it.volume().id().equals(mount.volume().id()));
        Contents contents = ledger.of(mount.volume()).contents;
        Task<?> request = Task.start("kernel", () -> {
            contents.write(mount.disk(), operator.below(Contents.BLOCKS));
            Invariant.WRITER.require(
                    !isDeposed,
                    "%s has written to %s after a later mount",
                    mount.host().name(),
                    mount.volume().name());
            contents.check(mount.disk(), mount.volume().name());
            return true;
        });
        if (!request.join(Duration.ofSeconds(3))) {
            throw new IOException("the request waits");
        }
        var _ = request.await();
    }

    private void takeOver() throws IOException, InterruptedException {
        Mount former = anyMount();
        VolumeRecord volume = ledger.catalog().current(former.volume()).orElseThrow(Move.Impossible::new);
        // Without its service, the former holder's device is not revoked.
        if (operator.oneIn(2)) {
            former.host().kill();
        }
        try {
            mount(volume, true);
            if (operator.oneIn(2)) {
                unmount(mounts.getLast().host(), volume.name());
            }
        } finally {
            former.host().start();
        }
        try {
            write(former);
        } catch (IOException e) {
            operator.log("rejected: %s", String.valueOf(e.getMessage()));
        }
    }

    void unmount(SimulatedHost host, String volume) throws IOException, InterruptedException {
        for (ClaimedDisk disk : host.mounts().disks(volume)) {
            operator.run(host, "unmount " + volume, _ -> host.mounts().unmap(volume, disk));
        }
    }

    /// Ends the mounts and the claim of a volume, so that any host can read it.
    void release(String volume) throws IOException, InterruptedException {
        String holder = VolumeClaim.holderOf(ledger.catalog(), volume).orElse(null);
        if (holder != null) {
            unmount(operator.site().host(holder), volume);
            var _ = operator.call(ClaimCalls.RELEASE, new ClaimCalls.Release(volume, holder, true));
        }
    }
}
