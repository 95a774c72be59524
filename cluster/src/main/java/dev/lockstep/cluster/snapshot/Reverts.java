package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Step;
import dev.lockstep.cluster.snapshot.record.Pin;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.colo.history.ReplicaSnapshots;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.runtime.Deadline;
import dev.lockstep.colo.runtime.Loop;
import dev.lockstep.colo.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Reverts volumes and guests. Thread-safe.
///
/// The members of a volume store its revert, and complete it after a crash. A guest has several volumes, so its
/// revert is also in the catalog until all of them and its definition are restored. The guest cannot start
/// meanwhile, and another host repeats the revert if this one is lost.
///
/// @hidden
public final class Reverts implements AutoCloseable {
    /// The [Pin#holder] of a snapshot that is being restored.
    public static final String HOLDER = "a revert";

    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// How long a revert waits for a new primary before it leaves the rest to the members.
    private static final Duration FAILOVER_TIMEOUT = Duration.ofSeconds(30);

    /// The number of failovers after which a revert is no longer repeated.
    private static final int FAILOVERS_MAX = 5;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// The revert of a guest.
    ///
    /// @param host the host that executes it
    /// @param token random; it distinguishes the reverts of a guest
    record Intent(String snapshotId, String host, String token) {
        Intent {
            Objects.requireNonNull(snapshotId);
            Objects.requireNonNull(host);
            Objects.requireNonNull(token);
        }
    }

    private final SnapshotHost host;
    private final GuestService guests;
    private final SnapshotService snapshots;
    private final Loop loop = new Loop("reverts", this::resume);

    /// The tokens of the intents whose commands are running on this host.
    private final Set<String> running = ConcurrentHashMap.newKeySet();

    Reverts(SnapshotHost host, GuestService guests, SnapshotService snapshots) {
        this.host = host;
        this.guests = guests;
        this.snapshots = snapshots;
    }

    void start() {
        host.store().onChange(loop::wake);
        loop.start();
    }

    private static Optional<Intent> intent(Catalog catalog, String guest) {
        return catalog.record(Catalog.GUEST_REVERTS + guest, Intent.class);
    }

    private static Optional<String> storedTarget(ClusterView view, VolumeRecord volume) {
        return view.membership(volume).flatMap(Membership::revertTo).map(Nonce::toString);
    }

    /// Returns the IDs of the snapshots to which a volume and its guest are being reverted.
    public static List<String> targets(ClusterView view, VolumeRecord volume) {
        Stream<String> ofGuest = view.catalog().records(Catalog.GUEST_REVERTS, Intent.class).values().stream()
                .map(Intent::snapshotId)
                .filter(id -> new SnapshotIndex(view.catalog()).isComplete(volume.id() + "/" + id));
        return Stream.concat(storedTarget(view, volume).stream(), ofGuest)
                .distinct()
                .toList();
    }

    /// Whether a revert of a volume is being prepared or has begun.
    static boolean isPending(ClusterView view, VolumeRecord volume) {
        return new SnapshotIndex(view.catalog())
                .of(volume).stream()
                        .anyMatch(it -> SnapshotIndex.holders(view, it).contains(HOLDER));
    }

    public static List<Note> notes(ClusterView view, VolumeRecord volume) {
        String text =
                "it is being reverted to %s, and refuses clients meanwhile; if it lacks space, add some or delete other snapshots, or else see `lockstep snapshot revert --help`";
        return targets(view, volume).stream()
                .map(id -> new SnapshotIndex(view.catalog())
                        .find(volume, id)
                        .map(it -> Note.of(text.formatted(it.fullName()), Advice.WAIT, it.revert()))
                        .orElseGet(() -> Advice.WAIT.note(text.formatted(id))))
                .toList();
    }

    /// Reverts one volume, and returns when it serves again.
    void revert(Snapshot snapshot, boolean zeroLost, Wanted wanted) throws IOException, InterruptedException {
        try (SnapshotService.Hold _ = snapshots.hold(List.of(snapshot), HOLDER)) {
            ClusterView view = host.store().view();
            Optional<String> guest = view.catalog().guestOf(snapshot.volume());
            if (guest.isPresent()) {
                requireStopped(view, guest.get());
                if (intent(view.catalog(), guest.get()).isPresent()) {
                    throw new IOException("its guest is being reverted; try again when that is complete");
                }
            }
            requireNoClients(view, snapshot);
            new RevertCheck(host, view, zeroLost).require(List.of(snapshot));
            if (guest.isPresent()) {
                guests.stored().requireNoLocalDisks(view, guest.get());
                wanted.require();
                // This discards the guest's saved memory, which would not match the reverted disk.
                guests.stored()
                        .replace(
                                guest.get(),
                                guests.definition(view, guest.get()).xml());
            }
            revertVolume(snapshot, wanted);
        }
    }

    private void requireStopped(ClusterView view, String guest) throws IOException {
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

    private void revertVolume(Snapshot snapshot, Wanted wanted) throws IOException, InterruptedException {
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
            if (!storedTarget(view, volume).equals(Optional.of(snapshot.id()))) {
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
        Predicate<ClusterView> hasEnded = isGivenUp.or(
                it -> storedTarget(it, volume).isEmpty() || !primary(it, volume).equals(intended.primary()));
        if (!host.store().await(hasEnded, FAILOVER_TIMEOUT)) {
            throw new IOException(
                    failure.getMessage() + "; the cluster keeps trying, and the volume refuses clients meanwhile",
                    failure);
        }
        ClusterView view = host.store().view();
        if (isGivenUp.test(view)) {
            throw new IOException(ReplicaSnapshots.ABANDONED.formatted(volume.name()), failure);
        }
        return storedTarget(view, volume).isEmpty();
    }

    private static String primary(ClusterView view, VolumeRecord volume) {
        return view.membership(volume).map(Membership::primary).orElse("");
    }

    /// Reverts a guest's volumes and its definition.
    void revert(String guest, SnapshotGroup group, boolean zeroLost, Wanted wanted)
            throws IOException, InterruptedException {
        ClusterView before = host.store().refresh();
        requireRestorable(before, Objects.requireNonNull(group.guest()));
        for (Snapshot snapshot : group.volumes()) {
            requireNoClients(before, snapshot);
        }
        new RevertCheck(host, before, zeroLost).require(group.volumes());
        Intent intent = new Intent(group.id(), host.name(), Names.randomId());
        running.add(intent.token());
        try {
            ClusterView _ = host.store().update(view -> {
                requireRestorable(view, Objects.requireNonNull(group.guest()));
                if (intent(view.catalog(), guest).isPresent()) {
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
                if (intent(host.store().view().catalog(), guest).isEmpty()) {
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

    private void execute(String guest, Intent intent, SnapshotGroup group) throws IOException, InterruptedException {
        Definition definition = Objects.requireNonNull(group.guest());
        guests.stored().replace(definition.name(), definition.xml());
        List<Snapshot> _ = Task.map(group.volumes(), it -> {
            // The intent is stored, so the guest cannot start before the revert is complete.
            revertVolume(it, () -> {});
            return it;
        });
        end(guest, intent);
    }

    private void end(String guest, Intent intent) throws IOException, InterruptedException {
        ClusterView _ = host.store()
                .update(view -> intent(view.catalog(), guest).equals(Optional.of(intent))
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
        if (volumes.stream().noneMatch(it -> targets(view, it).contains(id.get()))) {
            throw new IOException("no revert to it is under way");
        }
        Optional<String> guest = Optional.ofNullable(group.getFirst().guest()).map(Snapshot.GuestPart::name);
        Optional<Intent> intent = guest.flatMap(it -> intent(view.catalog(), it))
                .filter(it -> it.snapshotId().equals(id.get()));
        if (intent.isPresent()) {
            end(guest.orElseThrow(), intent.get());
        }
        volumes.removeIf(it -> !storedTarget(view, it).equals(id));
        try (Primaries primaries = Primaries.connect(host, volumes, id.get())) {
            var _ = primaries.run(Step.ABANDON, 0);
        }
        volumes.forEach(this::awaitServing);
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
                    : !seen.isOnline(intent.host()) && SnapshotCleaner.isInCharge(seen, host.name());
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
                .update(latest ->
                        !own.equals(left) && intent(latest.catalog(), guest).equals(Optional.of(left))
                                ? new CatalogEdit().put(Catalog.GUEST_REVERTS + guest, own)
                                : new CatalogEdit());
        if (!intent(view.catalog(), guest).equals(Optional.of(own))) {
            return;
        }
        SnapshotGroup group;
        try {
            group = new SnapshotIndex(view.catalog()).requireGuest(new SnapshotName(guest, own.snapshotId()));
            requireRestorable(view, Objects.requireNonNull(group.guest()));
        } catch (IOException e) {
            // The guest was started through libvirt, or removed. A later revert would destroy its new data.
            LOG.warn("guest {}: the revert is abandoned: {}", guest, e.getMessage());
            end(guest, own);
            return;
        }
        execute(guest, own, group);
        LOG.info("guest {}: the revert to {} is complete", guest, group.name());
    }

    @Override
    public void close() {
        loop.stop();
    }
}
