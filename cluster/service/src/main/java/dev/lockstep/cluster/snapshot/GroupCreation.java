package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Step;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.PendingReverts;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;

/// Takes one group of snapshots. Each attempt has a new ID, which is pending in the catalog before a replica
/// receives it, so [SnapshotCleaner] finds whatever an interrupted attempt leaves.
///
/// @param guest null unless the volumes are a guest's
record GroupCreation(
        SnapshotHost host,
        SnapshotCleaner cleaner,
        List<String> volumeNames,
        String name,
        Snapshot.Owner owner,
        SnapshotService.@Nullable SavedGuest guest,
        SnapshotService.Freezer freezer) {

    /// A transaction changes two keys for each volume, and stores a definition.
    private static final int VOLUMES_MAX = CatalogEdit.KEYS_MAX / 2 - 1;

    private static final int ATTEMPTS = 3;
    private static final Duration RETRY_TIMEOUT = Duration.ofSeconds(45);
    private static final Duration TURN_TIMEOUT = Duration.ofSeconds(60);

    /// The value of a pending snapshot's key.
    ///
    /// @param host the host that takes it
    record Pending(String host) {}

    /// A failure of the replicas, which another attempt may overcome.
    private static final class AttemptException extends IOException {
        private static final long serialVersionUID = 1;

        AttemptException(IOException cause) {
            super(cause.getMessage(), cause);
        }
    }

    /// Another group has one of the volumes.
    private static final class BusyException extends IOException {
        private static final long serialVersionUID = 1;

        BusyException() {
            super("other snapshots of the volume are being taken; try again");
        }
    }

    /// The file systems could not be frozen, or did not stay frozen.
    private static final class FreezeException extends IOException {
        private static final long serialVersionUID = 1;

        FreezeException(IOException cause) {
            super(cause.getMessage(), cause);
        }
    }

    /// Takes the group. If the freeze fails, a schedule gets a crash-consistent one, and the operator an error.
    SnapshotGroup run() throws IOException, InterruptedException {
        try {
            return take();
        } catch (FreezeException e) {
            if (owner == Snapshot.Owner.USER) {
                throw e;
            }
            SnapshotGroup unfrozen =
                    new GroupCreation(host, cleaner, volumeNames, name, owner, guest, () -> null).take();
            return new SnapshotGroup(unfrozen.volumes(), Loop.describe(e));
        }
    }

    private SnapshotGroup take() throws IOException, InterruptedException {
        Names.checkLabel("snapshot name", name);
        if (volumeNames.isEmpty() || volumeNames.size() > VOLUMES_MAX) {
            throw new IOException(
                    "a snapshot needs 1 to %d volumes, not %d".formatted(VOLUMES_MAX, volumeNames.size()));
        }
        ClusterView view = host.store().refresh();
        if (view.fault() != null) {
            throw new IOException(view.fault());
        }
        List<VolumeRecord> volumes = new ArrayList<>();
        for (String volume : new TreeSet<>(volumeNames)) {
            volumes.add(view.catalog().select(volume));
        }
        check(view, volumes);
        for (VolumeRecord volume : volumes) {
            if (SnapshotLimits.of(view.catalog(), volume).spaceBytes() > 0) {
                checkLimits(host.copies(view, volume), volume);
            }
        }
        Deadline deadline = Deadline.after(RETRY_TIMEOUT);
        for (int attempt = 1; ; attempt++) {
            String id = Names.randomId() + Names.randomId();
            cleaner.begin(id);
            try (Primaries primaries = Primaries.connect(host, volumes, id)) {
                return attempt(primaries, volumes, id);
            } catch (AttemptException e) {
                if (attempt == ATTEMPTS || deadline.hasPassed()) {
                    throw e;
                }
            } finally {
                cleaner.end(id);
            }
        }
    }

    private void check(ClusterView view, List<VolumeRecord> volumes) throws IOException {
        for (VolumeRecord volume : volumes) {
            if (view.catalog().current(volume).filter(it -> it.origin() == null).isEmpty()) {
                throw new IOException("the volume %s is being created or deleted; see `lockstep volume list`"
                        .formatted(volume.name()));
            }
            if (new SnapshotIndex(view.catalog()).find(volume, name).isPresent()) {
                throw new IOException(
                        "%s@%s exists; choose another name, or delete it first".formatted(volume.name(), name));
            }
            // A schedule's retention would replace good snapshots and backups by ones of the partial data.
            Optional<String> refusal = new SnapshotIndex(view.catalog()).refusal(volume.name());
            if (refusal.isPresent() && owner != Snapshot.Owner.RESTORE) {
                throw new IOException(refusal.get());
            }
            if (owner == Snapshot.Owner.RESTORE) {
                VolumeClaim.requireNoHolder(view.catalog(), volume.name());
            }
            checkLimits(new Copies(view, Map.of()), volume);
            if (!PendingReverts.targets(view, volume).isEmpty()) {
                throw new IOException(
                        "the volume %s is being reverted; try again when that is complete".formatted(volume.name()));
            }
        }
    }

    private void checkLimits(Copies copies, VolumeRecord volume) throws IOException {
        Optional<Note> reached =
                SnapshotLimits.of(copies.view().catalog(), volume).note(copies, volume);
        if (reached.isPresent() && SnapshotLimits.appliesTo(owner)) {
            throw new IOException(
                    "volume %s: %s".formatted(volume.name(), reached.get().text()));
        }
    }

    private SnapshotGroup attempt(Primaries primaries, List<VolumeRecord> volumes, String id)
            throws IOException, InterruptedException {
        long version = begin(volumes, id);
        long timeMs;
        boolean quiesced;
        Map<String, Long> sizes;
        try {
            var _ = step(primaries, Step.PREPARE, version);
            try (Frozen frozen = freezer.freeze()) {
                quiesced = frozen != null;
                var _ = step(primaries, Step.HOLD, 0);
                timeMs = Time.now().toEpochMilli();
                var _ = step(primaries, Step.CUT, 0);
                if (frozen != null) {
                    frozen.thaw();
                }
            } catch (IOException e) {
                throw e instanceof AttemptException ? e : new FreezeException(e);
            }
            sizes = step(primaries, Step.COMMIT, 0);
        } catch (IOException | InterruptedException | RuntimeException e) {
            primaries.abort();
            throw e;
        }
        Snapshot.GuestPart part = guest == null
                ? null
                : new Snapshot.GuestPart(
                        guest.name(),
                        SnapshotIndex.hash(guest.definition()),
                        volumes.stream().map(VolumeRecord::name).toList());
        List<Snapshot> snapshots = new ArrayList<>();
        for (VolumeRecord volume : volumes) {
            Long size = sizes.get(volume.id());
            if (size == null) {
                throw new AttemptException(
                        new IOException("the primary of %s has not stored it; see `lockstep volume status %1$s`"
                                .formatted(volume.name())));
            }
            snapshots.add(
                    new Snapshot(id, name, volume.name(), volume.id(), size, timeMs, version, owner, quiesced, part));
        }
        host.awaitCatalog(host.store()
                .update(view -> complete(view, volumes, snapshots))
                .catalog()
                .version());
        return new SnapshotGroup(snapshots, null);
    }

    private static Map<String, Long> step(Primaries primaries, Step step, long version)
            throws IOException, InterruptedException {
        try {
            return primaries.run(step, version);
        } catch (IOException e) {
            throw new AttemptException(e);
        }
    }

    /// Records the attempt as pending, and returns the catalog's version. Groups that share a volume take turns,
    /// because each could otherwise hold a volume that the other waits for.
    private long begin(List<VolumeRecord> volumes, String id) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(TURN_TIMEOUT);
        while (true) {
            try {
                return host.store()
                        .update(view -> {
                            check(view, volumes);
                            if (isBusy(view, volumes)) {
                                throw new BusyException();
                            }
                            CatalogEdit edit = new CatalogEdit();
                            volumes.forEach(it ->
                                    edit.put(SnapshotIndex.PENDING + it.id() + "/" + id, new Pending(host.name())));
                            return edit;
                        })
                        .catalog()
                        .version();
            } catch (BusyException e) {
                Duration left = deadline.left();
                if (left.isNegative() || !host.store().await(view -> !isBusy(view, volumes), left)) {
                    throw e;
                }
            }
        }
    }

    private static boolean isBusy(ClusterView view, List<VolumeRecord> volumes) {
        return volumes.stream()
                .anyMatch(it -> !view.catalog()
                        .entries(SnapshotIndex.PENDING + it.id() + "/")
                        .isEmpty());
    }

    private CatalogEdit complete(ClusterView view, List<VolumeRecord> volumes, List<Snapshot> snapshots)
            throws IOException {
        check(view, volumes);
        Catalog catalog = view.catalog();
        CatalogEdit edit = new CatalogEdit();
        for (Snapshot snapshot : snapshots) {
            if (catalog.get(SnapshotIndex.PENDING + snapshot.key()).isEmpty()
                    || catalog.get(SnapshotIndex.ABORTED + snapshot.key()).isPresent()) {
                throw new AttemptException(
                        new IOException("this host has lost its lease; check its connection to etcd"));
            }
            edit.delete(SnapshotIndex.PENDING + snapshot.key()).put(SnapshotIndex.COMPLETE + snapshot.key(), snapshot);
        }
        return guest == null
                ? edit
                : edit.put(SnapshotIndex.DEFINITIONS + SnapshotIndex.hash(guest.definition()), guest.definition());
    }
}
