package dev.lockstep.cluster.volume.planning;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.DriveRequest.Cause;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.DriveRelief;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.PoolUsage;
import dev.lockstep.cluster.plan.SpaceGauge;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Keeps this host's [DriveRequest]s: it requests the moves of [DriveRelief], one at a time, gives up automatic
/// requests that make no progress, and deletes those that have ended. Its fields are used only by its loop.
///
/// Each host relieves its own drives, so that does not depend on rebalancing.
public final class DriveRequests implements Loop.Step {
    private static final Duration INTERVAL = Duration.ofSeconds(2);

    /// A search measures each replica of the host.
    private static final Duration PAUSE_PER_VOLUME = Duration.ofMillis(20);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// @param drive the ID of the target
    private record Attempt(String volumeId, String drive) {}

    private final LocalHost host;

    /// How often each move has been given up since the drives last had space.
    private final Map<Attempt, Integer> failures = new HashMap<>();

    /// The automatic request at the last run; null if there was none.
    private @Nullable Attempt current;

    /// When [#current] is given up unless its move begins.
    private Deadline start = Deadline.after(Duration.ZERO);

    /// Whether the move of [#current] has begun. If it ends while the request remains, it has failed.
    private boolean hasBegun;

    private Deadline nextSearch = Deadline.after(Duration.ZERO);

    public DriveRequests(LocalHost host) {
        this.host = host;
    }

    @Override
    public Duration run() throws IOException, InterruptedException {
        ClusterView view = host.view();
        if (!view.isCurrent() || !host.isMember(view)) {
            return Loop.UNTIL_WOKEN;
        }
        if (!prune(view).changes().isEmpty()) {
            view = host.store().update(this::prune);
        }
        if (!host.pool().hasDriveRecords()) {
            return Loop.UNTIL_WOKEN;
        }
        boolean isNeeded = DriveRelief.isNeeded(host.pool().reports(false));
        if (!isNeeded) {
            failures.clear();
        }
        Optional<VolumeRecord> requested = requested(view.catalog());
        if (requested.isPresent()) {
            watch(view, requested.get(), isNeeded);
        } else {
            current = null;
            if (isNeeded && nextSearch.hasPassed()) {
                relieve();
            }
        }
        return INTERVAL;
    }

    /// Returns the volume whose replica has an automatic request to leave its drive.
    private Optional<VolumeRecord> requested(Catalog catalog) {
        return catalog.entries(prefix(host.name())).isEmpty()
                ? Optional.empty()
                : catalog.volumes().values().stream()
                        .filter(it -> automatic(catalog, it).isPresent())
                        .findFirst();
    }

    private Optional<DriveRequest> automatic(Catalog catalog, VolumeRecord volume) {
        return DriveRequest.of(catalog, host.name(), volume)
                .filter(it -> it.cause() != Cause.OPERATOR && !it.from().isEmpty());
    }

    private void watch(ClusterView view, VolumeRecord volume, boolean isNeeded)
            throws IOException, InterruptedException {
        DriveRequest request = automatic(view.catalog(), volume).orElseThrow();
        Attempt attempt = new Attempt(volume.id(), request.to());
        boolean isMoving = isMoving(view, host.name(), volume);
        hasBegun = isMoving || (hasBegun && attempt.equals(current));
        if (!attempt.equals(current) || volume.hosts().stream().anyMatch(it -> isMoving(view, it, volume))) {
            current = attempt;
            start = Deadline.after(Planning.startTimeout(view));
        }
        boolean isObsolete = !isNeeded && request.cause() == Cause.FULL_DRIVE;
        if (isMoving || !(hasBegun || start.hasPassed() || isObsolete)) {
            return;
        }
        failures.merge(attempt, 1, Integer::sum);
        current = null;
        ClusterView _ = host.store()
                .update(latest -> automatic(latest.catalog(), volume).equals(Optional.of(request))
                                && !isMoving(latest, host.name(), volume)
                        ? new CatalogEdit().delete(DriveRequest.key(host.name(), volume))
                        : new CatalogEdit());
    }

    private static boolean isMoving(ClusterView view, String name, VolumeRecord volume) {
        return ReplicaDrive.isMoving(view.catalog(), name, volume) && view.isWorking(name, volume);
    }

    private void relieve() throws IOException, InterruptedException {
        PoolUsage pool = ReplicaSpace.measurePool(host);
        SpaceMeter meter = new SpaceMeter(host);
        // The first run measures, which would delay this host's other transactions.
        if (!plan(host.view(), meter, pool).changes().isEmpty()) {
            ClusterView after = host.store().update(latest -> plan(latest, meter.at(latest), pool));
            requested(after.catalog())
                    .ifPresent(it -> LOG.info("{}: the replica leaves its drive, which is nearly full", it.name()));
        } else {
            nextSearch = Deadline.after(INTERVAL.plus(
                    PAUSE_PER_VOLUME.multipliedBy(pool.replicaBytes().size())));
        }
    }

    private CatalogEdit plan(ClusterView view, SpaceGauge gauge, PoolUsage pool) {
        return DriveRelief.plan(
                        view,
                        new Placement(view, gauge),
                        host.name(),
                        pool,
                        (volume, drive) -> failures.getOrDefault(new Attempt(volume.id(), drive.id()), 0))
                .filter(_ -> requested(view.catalog()).isEmpty())
                .map(it -> DriveRequest.addTo(
                        new CatalogEdit(), view.catalog(), it.volume(), it.target(), Cause.FULL_DRIVE))
                .orElseGet(CatalogEdit::new);
    }

    /// Deletes the requests of this host that no longer apply, and those of removed hosts.
    private CatalogEdit prune(ClusterView view) {
        Catalog catalog = view.catalog();
        Set<String> keys = new TreeSet<>();
        catalog.hosts().keySet().stream()
                .filter(it -> it.equals(host.name()) || view.isRemoved(it))
                .forEach(it -> keys.addAll(catalog.entries(prefix(it)).keySet()));
        catalog.volumes().values().stream()
                .takeWhile(_ -> !keys.isEmpty())
                .filter(it -> DriveRequest.of(catalog, host.name(), it).isPresent())
                .forEach(it -> keys.remove(DriveRequest.key(host.name(), it)));
        CatalogEdit edit = new CatalogEdit();
        keys.stream().limit(CatalogEdit.KEYS_MAX).forEach(edit::delete);
        return edit;
    }

    private static String prefix(String name) {
        return DriveRequest.PREFIX + name + "/";
    }
}
