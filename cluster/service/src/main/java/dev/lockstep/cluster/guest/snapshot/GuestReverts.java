package dev.lockstep.cluster.guest.snapshot;

import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.snapshot.Reverts;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.record.PendingReverts;
import dev.lockstep.cluster.snapshot.record.PendingReverts.Intent;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reverts guests. Thread-safe.
///
/// A guest has several volumes, so its revert is in the catalog until all of them and its definition are restored.
/// The guest cannot start meanwhile, and another host repeats the revert if this one is lost.
final class GuestReverts implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final SnapshotHost host;
    private final GuestService guests;
    private final Reverts volumes;
    private final Loop loop = new Loop("reverts", this::resume);

    /// The tokens of the intents whose commands are running on this host.
    private final Set<String> running = ConcurrentHashMap.newKeySet();

    GuestReverts(SnapshotHost host, GuestService guests, Reverts volumes) {
        this.host = host;
        this.guests = guests;
        this.volumes = volumes;
    }

    void start() {
        host.store().onChange(loop::wake);
        loop.start();
    }

    void requireStopped(ClusterView view, String guest) throws IOException {
        GuestStatus status = guests.status(view, guest);
        if (!status.isStopped()) {
            throw new IOException("the guest %s is %s; run `lockstep guest stop` first"
                    .formatted(Names.quote(guest), status.state()));
        }
    }

    /// Rejects a guest that cannot take a definition from one of its snapshots.
    private void requireRestorable(ClusterView view, Definition saved) throws IOException {
        requireStopped(view, saved.name());
        if (!guests.definition(view, saved.name()).uuid().equals(saved.uuid())) {
            throw new IOException("it was taken of an earlier guest with that name; revert its volumes one by one");
        }
        for (String volume : saved.volumes()) {
            VolumeClaim.requireNoHolder(view.catalog(), volume);
            Optional<String> other = view.catalog().guestOf(volume).filter(it -> !it.equals(saved.name()));
            if (other.isPresent()) {
                throw new IOException("its volume %s now belongs to the guest %s; detach it there first"
                        .formatted(volume, Names.quote(other.get())));
            }
        }
        guests.stored().requireNoLocalDisks(view, saved.name());
    }

    /// Reverts a guest's volumes and its definition.
    void revert(String guest, GuestSnapshot group, boolean zeroLost, Wanted wanted)
            throws IOException, InterruptedException {
        ClusterView before = host.store().refresh();
        requireRestorable(before, group.guest());
        volumes.check(before, group.volumes(), zeroLost);
        Intent intent = new Intent(group.toGroup().id(), host.name(), Names.randomId());
        running.add(intent.token());
        try {
            ClusterView _ = host.store().update(view -> {
                requireRestorable(view, group.guest());
                if (PendingReverts.intent(view.catalog(), guest).isPresent()) {
                    throw new IOException("the guest is being reverted; wait, or end that with --abandon");
                }
                for (Snapshot snapshot : group.volumes()) {
                    VolumeRecord _ = new SnapshotIndex(view.catalog()).requireVolume(snapshot);
                }
                wanted.require();
                return new CatalogEdit().put(Catalog.GUEST_REVERTS + guest, intent);
            });
            try {
                execute(guest, intent, group);
            } catch (IOException e) {
                if (PendingReverts.intent(host.store().view().catalog(), guest).isEmpty()) {
                    throw e;
                }
                throw new IOException(
                        e.getMessage() + "; the cluster keeps trying, and the guest cannot start meanwhile", e);
            }
        } finally {
            running.remove(intent.token());
            loop.wake();
        }
    }

    private void execute(String guest, Intent intent, GuestSnapshot group) throws IOException, InterruptedException {
        Definition definition = group.guest();
        guests.stored().replace(definition.name(), definition.xml());
        List<Snapshot> _ = Task.map(group.volumes(), it -> {
            // The intent is stored, so the guest cannot start before the revert is complete.
            volumes.revertVolume(it, () -> {});
            return it;
        });
        volumes.end(guest, intent);
    }

    /// Completes the reverts of guests whose commands have ended.
    private Duration resume() throws IOException, InterruptedException {
        ClusterView seen = host.store().view();
        List<IOException> failures = new ArrayList<>();
        for (Map.Entry<String, Intent> entry :
                seen.catalog().records(Catalog.GUEST_REVERTS, Intent.class).entrySet()) {
            Intent intent = entry.getValue();
            boolean orphaned = intent.host().equals(host.name())
                    ? seen.isCurrent() && !running.contains(intent.token())
                    : !seen.isOnline(intent.host()) && host.isInCharge(seen);
            try {
                if (orphaned) {
                    resume(entry.getKey().substring(Catalog.GUEST_REVERTS.length()), intent);
                }
            } catch (IOException e) {
                failures.add(e);
            }
        }
        if (!failures.isEmpty()) {
            throw failures.getFirst();
        }
        return Loop.UNTIL_WOKEN;
    }

    private void resume(String guest, Intent left) throws IOException, InterruptedException {
        Intent own = new Intent(left.snapshotId(), host.name(), left.token());
        ClusterView view = host.store()
                .update(latest -> !own.equals(left)
                                && PendingReverts.intent(latest.catalog(), guest)
                                        .equals(Optional.of(left))
                        ? new CatalogEdit().put(Catalog.GUEST_REVERTS + guest, own)
                        : new CatalogEdit());
        if (!PendingReverts.intent(view.catalog(), guest).equals(Optional.of(own))) {
            return;
        }
        GuestSnapshot group;
        try {
            group = GuestSnapshot.require(view.catalog(), new SnapshotName(guest, own.snapshotId()));
            requireRestorable(view, group.guest());
        } catch (IOException e) {
            // The guest was started through libvirt, or removed. A later revert would destroy its new data.
            LOG.warn("guest {}: the revert is abandoned: {}", guest, e.getMessage());
            volumes.end(guest, own);
            return;
        }
        execute(guest, own, group);
        LOG.info(
                "guest {}: the revert to {} is complete", guest, group.toGroup().name());
    }

    @Override
    public void close() {
        loop.stop();
    }
}
