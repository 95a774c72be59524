package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.HostPool;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.volume.DeletionRule;
import dev.lockstep.cluster.volume.DeletionRule.Ground;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Moves this host's replica of a volume to another of its drives: a working one with the [DriveMirror], and one that
/// has failed by a rebuild from another host. The old copy stays until the [DeletionRule] allows its deletion.
///
/// [#hasWork], [#obstacle] and [#progress] may be called from any thread, and the rest only by the volume's worker.
final class DriveMove {
    /// An attempt looks at all volumes and may ask other hosts, so waiting replicas make at most 50 a second.
    private static final Duration PAUSE_PER_VOLUME = Duration.ofMillis(20);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;
    private final HostPool pool;
    private final LocalReplica replica;
    private final ReplicaDeletion deletion;
    private final DriveSelector selector;
    private final DriveMirror mirror;
    private volatile @Nullable String obstacle;
    private boolean driveWasDown;
    private volatile Deadline nextAttempt = Deadline.after(Duration.ZERO);

    DriveMove(LocalHost host, LocalReplica replica, ReplicaDeletion deletion) {
        this.host = host;
        this.replica = replica;
        this.deletion = deletion;
        pool = host.pool();
        selector = new DriveSelector(host);
        mirror = new DriveMirror(host, replica, selector);
    }

    /// Returns why the replica cannot leave its drive, or an old copy is kept; null if neither applies.
    @Nullable
    String obstacle() {
        return obstacle;
    }

    /// Returns the progress of the mirror, or an empty one while an old copy remains; null if neither applies.
    HostReport.@Nullable Progress progress(VolumeRecord volume) {
        if (ReplicaDrive.recorded(host.view().catalog(), host.name(), volume)
                .map(ReplicaDrive::mirror)
                .isPresent()) {
            return mirror.progress();
        }
        return pool.driveOf(volume)
                .filter(it -> !oldCopies(volume, it).isEmpty())
                .map(_ -> new HostReport.Progress(0, 0))
                .orElse(null);
    }

    /// Whether [#advance] should run. It does not block.
    boolean hasWork(ClusterView view, VolumeRecord volume) {
        if (isPaused(view, volume)) {
            return false;
        }
        return obstacle != null
                || (volume.hosts().contains(host.name())
                        && pool.hasDriveRecords()
                        && (selector.wantsToLeave(view, volume)
                                || isMoving(view, volume)
                                || pool.driveOf(volume)
                                        .filter(it -> !it.isUsable()
                                                || !oldCopies(volume, it).isEmpty())
                                        .isPresent()));
    }

    /// A failed replica on a usable drive does not pause, because it would be rebuilt in place meanwhile.
    private boolean isPaused(ClusterView view, VolumeRecord volume) {
        return !nextAttempt.hasPassed()
                && !isMoving(view, volume)
                && (replica.failure() == null
                        || pool.driveOf(volume).filter(Drive::isUsable).isEmpty());
    }

    /// Returns the ID of the [ReplicaDrive#previous] drive.
    private String previous(ClusterView view, VolumeRecord volume) {
        return ReplicaDrive.recorded(view.catalog(), host.name(), volume)
                .map(ReplicaDrive::previous)
                .orElse("");
    }

    private boolean isMoving(ClusterView view, VolumeRecord volume) {
        return ReplicaDrive.isMoving(view.catalog(), host.name(), volume);
    }

    private List<Drive> oldCopies(VolumeRecord volume, Drive current) {
        return pool.drives().stream()
                .filter(it -> it.holds(volume) && !it.equals(current) && it.isUsable())
                .toList();
    }

    /// Runs the next step, which may stop the replica. Returns whether the replica has changed its drive.
    boolean advance(ClusterView view, VolumeRecord volume) throws InterruptedException {
        Optional<Drive> current = pool.driveOf(volume);
        boolean wasDown = driveWasDown;
        driveWasDown = current.filter(it -> !it.isUsable()).isPresent();
        if (wasDown && !driveWasDown) {
            // The replica on a drive that has returned needs a start, not a rebuild.
            replica.retry();
            return false;
        }
        if (isPaused(view, volume)) {
            return false;
        }
        // The hash spreads the attempts of the volumes.
        int count = Math.max(1, view.catalog().volumes().size());
        nextAttempt = Deadline.after(PAUSE_PER_VOLUME.multipliedBy(
                (long) count + Math.floorMod(volume.id().hashCode(), count)));
        Optional<ReplicaDrive> mirrored =
                ReplicaDrive.recorded(view.catalog(), host.name(), volume).filter(it -> it.mirror() != null);
        try {
            if (mirrored.isEmpty()) {
                replica.closeCopy();
            }
            if (mirrored.isPresent()) {
                mirror.advance(view, volume, mirrored.get());
            } else if (current.isPresent()
                    && pool.hasDriveRecords()
                    && view.isCurrent()
                    && volume.origin() == null
                    && view.membership(volume).isPresent()) {
                advance(view, volume, current.get());
            }
            obstacle = null;
        } catch (IOException e) {
            obstacle = e.getMessage();
        }
        return !current.equals(pool.driveOf(volume));
    }

    private void advance(ClusterView view, VolumeRecord volume, Drive current)
            throws IOException, InterruptedException {
        if (returnToOldCopy(view, volume, current)
                || !(volume.hosts().contains(host.name())
                        || (pool.isLost(current) && selector.isNeededAgain(view, volume)))) {
            return;
        }
        if (pool.isLost(current)
                || (current.isUsable() && replica.failure() != null && deletion.isRebuildDue(view, volume))) {
            rebuild(view, volume, current);
        } else if (isInSync(view, volume) && replica.isUpToDate() && current.isUsable()) {
            boolean isVerifying = false;
            try {
                Optional<Ground> kept = deletion.deleteOldCopies(view, volume, oldCopies(volume, current));
                isVerifying = kept.equals(Optional.of(Ground.UNCOMPARED));
                if (kept.isEmpty() && !isMoving(view, volume)) {
                    move(view, volume, current);
                }
            } finally {
                if (!isVerifying) {
                    endMove(view, volume, current);
                }
            }
        }
    }

    private void endMove(ClusterView view, VolumeRecord volume, Drive current)
            throws IOException, InterruptedException {
        deletion.forgetVerification();
        // A change of the drive may have been stored although its reply was lost.
        boolean _ = isMoving(view, volume)
                && record(
                        volume,
                        ReplicaDrive.on(current.id()),
                        _ -> pool.driveOf(volume).equals(Optional.of(current)));
    }

    private boolean isInSync(ClusterView view, VolumeRecord volume) {
        return view.membership(volume)
                .map(it -> it.inSync().contains(host.name()))
                .orElse(true);
    }

    /// Returns how many other members are in sync, work, and are not being rebuilt on another drive.
    private long sources(ClusterView view, VolumeRecord volume) {
        return view.membership(volume).stream()
                .flatMap(it -> it.inSync().stream())
                .filter(it -> !it.equals(host.name())
                        && view.isWorking(it, volume)
                        && ReplicaDrive.recorded(view.catalog(), it, volume)
                                .filter(drive -> drive.moving() && drive.mirror() == null)
                                .isEmpty())
                .count();
    }

    /// Begins to move a replica that is in sync, if it should and has its turn.
    private void move(ClusterView view, VolumeRecord volume, Drive current) throws IOException, InterruptedException {
        Optional<String> cause = mirror.obstacle(view, volume, current);
        if (cause.isPresent() && selector.wantsToLeave(view, volume)) {
            throw cannotLeave(current, cause.get());
        }
        Drive target = selector.forMove(view, volume, current).orElse(null);
        if (target == null) {
            return;
        }
        // A resize would end the mirror.
        if (hasTurn(view, volume)
                && replica.report()
                        .filter(it -> it.facts().sizeBytes() >= volume.sizeBytes())
                        .isPresent()
                && record(
                        volume,
                        ReplicaDrive.mirroring(current.id(), target.id()),
                        latest ->
                                hasTurn(latest, volume) && pool.driveOf(volume).equals(Optional.of(current)))) {
            mirror.begin(volume, current, target);
        }
    }

    /// One replica of a volume moves at a time, and a host moves as many as it may rebuild. A move that waits for
    /// a host which does not work holds no turn.
    private boolean hasTurn(ClusterView view, VolumeRecord volume) {
        Catalog catalog = view.catalog();
        return view.hasWorkingInSyncSet(volume)
                && volume.hosts().stream()
                        .noneMatch(it -> ReplicaDrive.isMoving(catalog, it, volume) && view.isWorking(it, volume))
                && catalog.volumes().values().stream()
                                .filter(it -> it.hosts().contains(host.name())
                                        && isMoving(view, it)
                                        && view.hasWorkingInSyncSet(it))
                                .count()
                        < catalog.settings().rebuildsPerHost();
    }

    /// Replaces a replica that does not work. An old copy is reused only outside the in-sync set, where it cannot be
    /// promoted. It must end a failed move, or replace a drive that is lost or being removed, so that two bad
    /// copies do not take turns.
    private void rebuild(ClusterView view, VolumeRecord volume, Drive current)
            throws IOException, InterruptedException {
        if (!selector.staysOnHost(view, volume)) {
            return;
        }
        boolean lost = pool.isLost(current);
        boolean inSync = isInSync(view, volume);
        String previous = inSync ? current.id() : previous(view, volume);
        Optional<Drive> further = selector.forRebuild(
                view,
                volume,
                it -> !it.equals(current) && (!it.holds(volume) || (!inSync && (lost || pool.isRemoving(current)))));
        Optional<Drive> target = further.or(() -> oldCopies(volume, current).stream()
                .filter(it -> it.id().equals(previous))
                .findFirst());
        if (target.isEmpty()) {
            if (lost || pool.isRemoving(current)) {
                throw selector.lackOfDrive(view, volume, current);
            }
            return;
        }
        Optional<DeletionRule.Objection> objection =
                deletion.objection(view, volume, DeletionRule.Disposal.REPLACE, List.of());
        if (objection.isPresent()) {
            throw cannotLeave(current, objection.get().text());
        }
        Drive drive = target.get();
        boolean hasCopy = drive.find(volume).isPresent();
        if (sources(view, volume) > 0
                && switchDrive(
                        volume,
                        drive,
                        new ReplicaDrive(drive.id(), true, drive.id().equals(previous) ? "" : previous),
                        latest -> sources(latest, volume) > 0 && !(hasCopy && isInSync(latest, volume)))) {
            if (further.isEmpty()) {
                mirror.recordFailure(current, "see `lockstep cluster events`");
            } else if (!lost) {
                deletion.countRebuild();
            }
        }
    }

    /// Goes back to the newest complete old copy if the new one has lost all its sources, so that the volume can use
    /// it. A member of the in-sync set may be promoted, so it returns only to the copy that was last in sync.
    private boolean returnToOldCopy(ClusterView view, VolumeRecord volume, Drive current)
            throws IOException, InterruptedException {
        Predicate<ClusterView> isStranded = latest -> isMoving(latest, volume)
                && latest.membership(volume).stream()
                        .flatMap(it -> it.inSync().stream())
                        .noneMatch(it -> !it.equals(host.name()) && latest.isWorking(it, volume));
        if (!isStranded.test(view)
                || (current.isUsable() ? current.lineage(volume).isPresent() : isInSync(view, volume))) {
            return false;
        }
        Drive newest = null;
        long newestStamp = -1;
        for (Drive old : oldCopies(volume, current)) {
            long stamp = old.lineage(volume).map(Lineage::stamp).orElse(-1L);
            if (stamp > newestStamp && (!isInSync(view, volume) || old.id().equals(previous(view, volume)))) {
                newest = old;
                newestStamp = stamp;
            }
        }
        if (newest == null) {
            return false;
        }
        replica.stop(volume);
        // The new copy may have become complete before it stopped.
        boolean mayBeInSync = newest.id().equals(previous(view, volume))
                && current.isUsable()
                && current.lineage(volume).isEmpty();
        // The mark makes the start store the catalog's version, as after every change of the drive.
        return record(
                volume,
                new ReplicaDrive(newest.id(), true, ""),
                isStranded.and(latest -> mayBeInSync || !isInSync(latest, volume)));
    }

    /// Stops the replica, and records its next drive if a condition comes to hold. Returns whether it has.
    private boolean switchDrive(VolumeRecord volume, Drive target, ReplicaDrive next, Predicate<ClusterView> condition)
            throws IOException, InterruptedException {
        try {
            replica.stop(volume);
        } catch (IOException e) {
            LOG.warn("{}: {}", volume.name(), e.getMessage());
        }
        deletion.forgetVerification();
        boolean switched = host.store().await(condition, host.failoverTimeout()) && record(volume, next, condition);
        if (switched) {
            host.record(ClusterEvent.of(
                            "rebuild",
                            "rebuilding the replica on %s on its drive %s".formatted(host.name(), target.path()))
                    .onVolume(volume.name()));
        }
        return switched;
    }

    /// Changes the replica's record if a condition holds in the transaction, and returns whether it has that value.
    private boolean record(VolumeRecord volume, ReplicaDrive next, Predicate<ClusterView> condition)
            throws IOException, InterruptedException {

        ClusterView after = host.store()
                .update(latest -> condition.test(latest)
                                && DriveRecord.find(latest.catalog(), host.name(), next.drive())
                                        .isPresent()
                        ? new CatalogEdit().put(ReplicaDrive.key(host.name(), volume), next)
                        : new CatalogEdit());
        return ReplicaDrive.recorded(after.catalog(), host.name(), volume).equals(Optional.of(next));
    }

    private static IOException cannotLeave(Drive drive, String cause) {
        return new IOException("the replica cannot leave the drive %s, because %s".formatted(drive.path(), cause));
    }
}
