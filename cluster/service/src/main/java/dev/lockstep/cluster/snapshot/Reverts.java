package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Step;
import dev.lockstep.cluster.snapshot.record.PendingReverts;
import dev.lockstep.cluster.snapshot.record.PendingReverts.Intent;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;

/// Reverts volumes. The members of a volume store its revert, and complete it after a crash. Thread-safe.
public record Reverts(SnapshotHost host, SnapshotService snapshots) {

    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// How long a revert waits for a new primary before it leaves the rest to the members.
    private static final Duration FAILOVER_TIMEOUT = Duration.ofSeconds(30);

    /// The number of failovers after which a revert is no longer repeated.
    private static final int FAILOVERS_MAX = 5;

    /// Reverts one volume, and returns when it serves again.
    void revert(Snapshot snapshot, SnapshotGuests guests, boolean zeroLost, Wanted wanted)
            throws IOException, InterruptedException {
        try (SnapshotService.Hold _ = snapshots.hold(List.of(snapshot), PendingReverts.HOLDER)) {
            ClusterView view = host.store().view();
            Optional<String> guest = view.catalog().guestOf(snapshot.volume());
            if (guest.isPresent()) {
                guests.requireIdle(view, guest.get());
            }
            check(view, List.of(snapshot), zeroLost);
            if (guest.isPresent()) {
                guests.discardMemory(view, guest.get(), wanted);
            }
            revertVolume(snapshot, wanted);
        }
    }

    /// Rejects a revert of volumes that have clients, or one that could not complete.
    public void check(ClusterView view, List<Snapshot> group, boolean zeroLost)
            throws IOException, InterruptedException {
        for (Snapshot snapshot : group) {
            requireNoClients(view, snapshot);
        }
        new RevertCheck(host, view, zeroLost).require(group);
    }

    private void requireNoClients(ClusterView view, Snapshot snapshot) throws IOException, InterruptedException {
        VolumeRecord volume = new SnapshotIndex(view.catalog()).requireVolume(snapshot);
        VolumeClaim.requireNoHolder(host.store().view().catalog(), volume.name());
        Deadline deadline = Deadline.after(VolumeStatus.DISCONNECT_TIMEOUT);
        for (List<String> users = users(view, volume); !users.isEmpty(); users = users(view, volume)) {
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException("the volume %s has clients on %s; disconnect them first"
                        .formatted(volume.name(), String.join(", ", users)));
            }
        }
    }

    /// Returns the hosts that respond and have clients of a volume.
    private List<String> users(ClusterView view, VolumeRecord volume) {
        return HostCalls.reports(host.local(), view, volume, _ -> true).entrySet().stream()
                .filter(it -> it.getValue().clients(volume) > 0)
                .map(Map.Entry::getKey)
                .toList();
    }

    /// Reverts a volume whose snapshot the caller has pinned and passed to [#check].
    public void revertVolume(Snapshot snapshot, Wanted wanted) throws IOException, InterruptedException {
        Catalog catalog = host.store().view().catalog();
        VolumeRecord volume = new SnapshotIndex(catalog).requireVolume(snapshot);
        // A new primary may or may not have completed the revert, and a repetition is harmless.
        for (int failovers = 1; !tryRevert(volume, snapshot, catalog.version(), wanted); failovers++) {
            if (failovers == FAILOVERS_MAX) {
                throw new IOException(
                        "the primary of %s keeps changing, and the volume may or may not be reverted; see `lockstep volume status %1$s`"
                                .formatted(volume.name()));
            }
        }
        awaitServing(volume);
    }

    /// Returns false after a failover.
    private boolean tryRevert(VolumeRecord volume, Snapshot snapshot, long version, Wanted wanted)
            throws IOException, InterruptedException {
        String primary = primary(host.store().view(), volume);
        try (Primaries primaries = Primaries.connect(host, List.of(volume), snapshot.id())) {
            wanted.require();
            var _ = primaries.run(Step.REVERT, version);
            return true;
        } catch (IOException e) {
            ClusterView view = host.store().refresh();
            if (!primary(view, volume).equals(primary)) {
                return false;
            }
            if (!PendingReverts.storedTarget(view, volume).equals(Optional.of(snapshot.id()))) {
                throw e;
            }
            return awaitMembers(view, volume, snapshot, e);
        }
    }

    private void awaitServing(VolumeRecord volume) {
        HostCalls.awaitServing(host.local(), volume.name(), volume.id(), 0);
    }

    /// Waits for a stored revert that its primary could not complete at once. Returns false after a failover.
    private boolean awaitMembers(ClusterView stored, VolumeRecord volume, Snapshot snapshot, IOException failure)
            throws IOException, InterruptedException {
        Membership intended = stored.membership(volume).orElseThrow();
        Predicate<ClusterView> isGivenUp = view -> view.membership(volume)
                .map(it -> it.hasGivenUpRevert(Nonce.parse(snapshot.id()), intended))
                .orElse(true);
        Predicate<ClusterView> hasEnded =
                isGivenUp.or(it -> PendingReverts.storedTarget(it, volume).isEmpty()
                        || !primary(it, volume).equals(intended.primary()));
        if (!host.store().await(hasEnded, FAILOVER_TIMEOUT)) {
            throw new IOException(
                    failure.getMessage() + "; the cluster keeps trying, and the volume refuses clients meanwhile",
                    failure);
        }
        ClusterView view = host.store().view();
        if (isGivenUp.test(view)) {
            throw new IOException(ReplicaSnapshots.ABANDONED.formatted(volume.name()), failure);
        }
        return PendingReverts.storedTarget(view, volume).isEmpty();
    }

    private static String primary(ClusterView view, VolumeRecord volume) {
        return view.membership(volume).map(Membership::primary).orElse("");
    }

    /// Deletes an intent, unless another has replaced it.
    public void end(String guest, Intent intent) throws IOException, InterruptedException {
        ClusterView _ = host.store()
                .update(view -> PendingReverts.intent(view.catalog(), guest).equals(Optional.of(intent))
                        ? new CatalogEdit().delete(Catalog.GUEST_REVERTS + guest)
                        : new CatalogEdit());
    }

    /// Ends the revert to a snapshot where it stands, so that the volumes serve a mixture of old and new data.
    void abandon(List<Snapshot> group) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        List<VolumeRecord> volumes = new ArrayList<>();
        for (Snapshot snapshot : group) {
            volumes.add(new SnapshotIndex(view.catalog()).requireVolume(snapshot));
        }
        Optional<String> id = Optional.of(group.getFirst().id());
        if (volumes.stream().noneMatch(it -> PendingReverts.targets(view, it).contains(id.get()))) {
            throw new IOException("no revert to it is under way");
        }
        Optional<String> guest = Optional.ofNullable(group.getFirst().guest()).map(Snapshot.GuestPart::name);
        Optional<Intent> intent = guest.flatMap(it -> PendingReverts.intent(view.catalog(), it))
                .filter(it -> it.snapshotId().equals(id.get()));
        if (intent.isPresent()) {
            end(guest.orElseThrow(), intent.get());
        }
        volumes.removeIf(it -> !PendingReverts.storedTarget(view, it).equals(id));
        try (Primaries primaries = Primaries.connect(host, volumes, id.get())) {
            var _ = primaries.run(Step.ABANDON, 0);
        }
        volumes.forEach(this::awaitServing);
    }
}
