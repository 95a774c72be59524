package dev.lockstep.cluster.simulation.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.procedure.Verification;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.report.VolumeCopies;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.status.ActivityCommands;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The commands on volumes, and their clients. The few names are reused often.
record VolumeMoves(Operator operator, Ledger ledger) {
    static final List<String> NAMES = List.of("v0", "v1", "v2", "v3");

    List<Move> all() {
        return List.of(
                new Move("create", 4, () -> create(newName(), 1 + operator.below(3))),
                new Move("import", 1, this::importImage),
                new Move("write", 8, this::write),
                new Move("read", 3, () -> operator.check(operator.any(ledger.dataVolumes()))),
                new Move("resize", 1, () -> resize(anyVolume())),
                new Move("set", 2, this::set),
                new Move("move", 2, this::move),
                new Move("verify", 1, () -> verify(anyVolume().name(), operator.oneIn(2), null)),
                new Move("delete", 2, () -> delete(anyVolume(), operator.oneIn(2))),
                new Move("inspect", 1, this::inspect));
    }

    /// Returns a name that is usually free.
    String newName() throws IOException {
        return operator.any(
                operator.oneIn(8)
                        ? NAMES
                        : NAMES.stream()
                                .filter(it -> !ledger.catalog().volumes().containsKey(it))
                                .toList());
    }

    private VolumeRecord anyVolume() throws IOException {
        return operator.any(ledger.dataVolumes());
    }

    /// Returns the volumes that the operator may write to.
    List<VolumeRecord> freeVolumes() {
        return ledger.dataVolumes().stream()
                .filter(it -> !it.isReadOnly()
                        && VolumeClaim.of(ledger.catalog(), it.name()).isEmpty()
                        && ledger.catalog().guestOf(it.name()).isEmpty())
                .toList();
    }

    void create(String name, int replicas) throws IOException, InterruptedException {
        ledger.expect(name, Contents.zeroes());
        VolumeStatus created = operator.call(
                VolumeCalls.CREATE,
                new VolumeCalls.Create(name, Operator.VOLUME_BYTES, (long) replicas, false, null, null, null, null));
        expect(name, "the volume exists", it -> it.id().equals(created.id()) && it.replicas() == replicas);
    }

    void expect(String name, String effect, Predicate<VolumeRecord> condition)
            throws IOException, InterruptedException {
        operator.expect(
                effect,
                catalog -> Stream.ofNullable(catalog.volumes().get(name))
                        .anyMatch(it -> it.origin() == null && condition.test(it)));
    }

    void importImage() throws IOException, InterruptedException {
        String name = newName();
        long value = Time.nanos();
        ledger.expect(name, Collections.nCopies(Contents.BLOCKS, Set.of(value)));
        SimulatedHost host = operator.runningHost();
        operator.run(
                host,
                "import " + name,
                client -> client.create(new VolumeCalls.Demand(name, 0, Operator.VOLUME_BYTES, 0), null, export -> {
                    try (BlockDevice device = host.network().open(RemoteOptions.of(export))) {
                        for (int block = 0; block < Contents.BLOCKS; block++) {
                            Contents.store(device, block, value);
                            Time.sleep(Duration.ofMillis(operator.below(2000)));
                        }
                    }
                }));
        expect(name, "the volume exists", _ -> true);
    }

    VolumeRecord anyFree() throws IOException, InterruptedException {
        return operator.anyOrCreate(this::freeVolumes, () -> create(newName(), 2));
    }

    void write() throws IOException, InterruptedException {
        write(anyFree());
    }

    void write(VolumeRecord volume) throws IOException {
        Contents contents = ledger.of(volume).contents;
        operator.use(volume, volume.name(), _ -> true, device -> {
            contents.write(device, operator.below(Contents.BLOCKS));
            contents.check(device, volume.name());
        });
    }

    void resize(VolumeRecord volume) throws IOException, InterruptedException {
        long size = volume.sizeBytes() + Operator.VOLUME_BYTES;
        VolumeStatus status = operator.call(VolumeCalls.RESIZE, new VolumeCalls.Resize(volume.name(), size));
        Invariant.EFFECT.require(status.sizeBytes() >= size, "%s has not grown", volume.name());
        operator.use(
                volume,
                volume.name(),
                _ -> true,
                device -> ledger.of(volume).contents.check(device, volume.name()));
        if (ledger.catalog().guestOf(volume.name()).isPresent()) {
            var _ = operator.call(GuestCalls.RESIZE, new GuestCalls.Resize(volume.name(), size));
        }
    }

    private void set() throws IOException, InterruptedException {
        String name = anyVolume().name();
        long replicas = 1L + operator.below(4);
        VolumeStatus _ = operator.call(
                VolumeCalls.SET, new VolumeCalls.Settings(name, replicas, operator.oneIn(3) ? 1000L : null, null));
        expect(name, "it has the replicas", it -> it.replicas() == replicas);
    }

    void move() throws IOException, InterruptedException {
        VolumeRecord volume = anyVolume();
        String from = operator.any(volume.hosts());
        Optional<DriveRecord> before = ReplicaDrive.of(operator.ledger().catalog(), from, volume);
        VolumeStatus moving = operator.call(
                VolumeCalls.MOVE,
                new VolumeCalls.Move(
                        volume.name(),
                        from,
                        operator.oneIn(2) ? null : operator.anyHost().name(),
                        null));
        Invariant.EFFECT.require(
                moving.members().stream().noneMatch(it -> it.host().equals(from) && !it.leaving())
                        || DriveMoves.changesDrive(operator.ledger().refresh().catalog(), from, volume, before, moving),
                "%s stays on %s after its move",
                volume.name(),
                from);
        if (operator.oneIn(3)) {
            operator.run("wait", client -> new Waiting(client, _ -> {}).untilSettled(volume.name()));
        }
    }

    void verify(String name, boolean repair, @Nullable String preferred) throws IOException, InterruptedException {
        operator.run(
                "verify %s, repair %s, prefer %s".formatted(name, repair, preferred),
                client -> new Verification(name, repair, preferred)
                        .run(
                                client,
                                new Verification.Listener() {
                                    @Override
                                    public void rangeDiffers(Record range, String line) {}

                                    @Override
                                    public void snapshotDiffers(String line) {}
                                },
                                _ -> {}));
    }

    void delete(VolumeRecord volume, boolean withSnapshots) throws IOException, InterruptedException {
        boolean hadSnapshots = new SnapshotIndex(ledger.catalog())
                .of(volume).stream().anyMatch(it -> it.owner() == Snapshot.Owner.USER);
        ledger.delete(
                List.of(ledger.of(volume)),
                () -> operator.call(VolumeCalls.DELETE, new VolumeCalls.Delete(volume.name(), withSnapshots)));
        Invariant.KEPT.require(withSnapshots || !hadSnapshots, "%s was deleted with its snapshots", volume.name());
    }

    private void inspect() throws IOException, InterruptedException {
        String name = anyVolume().name();
        VolumeCopies _ = operator.call(VolumeCalls.COPIES, new VolumeCalls.Named(name));
        var _ = operator.call(ActivityCommands.USAGE, new ActivityCommands.Named(name));
        var _ = operator.call(ActivityCommands.HISTORY, new ActivityCommands.History(List.of(name), 300, null));
        var _ = operator.call(
                ClusterCalls.EVENTS,
                new ClusterCalls.EventQuery(null, null, null, null, operator.oneIn(2) ? name : null, null, 100));
    }
}
