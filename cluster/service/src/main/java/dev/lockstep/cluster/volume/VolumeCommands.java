package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.HostRoom;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls.Adopt;
import dev.lockstep.cluster.volume.VolumeCalls.Create;
import dev.lockstep.cluster.volume.VolumeCalls.EndImport;
import dev.lockstep.cluster.volume.VolumeCalls.Resize;
import dev.lockstep.cluster.volume.VolumeCalls.Settings;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Caller;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The commands that create, show and change volumes.
public record VolumeCommands(
        LocalHost host, VolumeCreation creation, VolumeObserver observer, List<VolumeDependent> dependents) {
    private static final Duration IN_SYNC_TIMEOUT = Duration.ofSeconds(5);
    private static final Duration RESIZE_TIMEOUT = Duration.ofSeconds(60);

    private interface Amendment {
        VolumeRecord apply(ClusterView view, VolumeRecord volume) throws IOException;
    }

    public List<Command<?>> commands() {
        return List.of(
                VolumeCalls.STATUS.serve(it -> observer.status(it.name())),
                VolumeCalls.CREATE.serve((it, caller) -> change("create", it.name(), () -> create(it, caller))),
                VolumeCalls.END_IMPORT.perform(it -> host.attempt("import the volume", it.name(), () -> endImport(it))),
                VolumeCalls.ADOPT.serve(it -> change("adopt", it.name(), () -> adopt(it))),
                VolumeCalls.RESIZE.serve(it -> change("resize", it.name(), () -> resize(it))),
                VolumeCalls.SET.serve(it -> change("change", it.name(), () -> set(it))),
                VolumeCalls.MOVE.serve(it -> change("move", it.name(), () -> new ReplicaMove(host, it).run())),
                Adoption.EXAMINE.serve(Adoption::examine));
    }

    /// Runs an operation, and returns the volume's status after it.
    private VolumeStatus change(String verb, String name, Task.Action operation)
            throws IOException, InterruptedException {
        host.attempt(verb + " the volume", name, operation);
        return observer.observe(host.view(), name).status();
    }

    private void amend(String name, Amendment amendment) throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> {
            VolumeRecord volume = findComplete(view, name);
            VolumeRecord next = amendment.apply(view, volume);
            return next.equals(volume) ? new CatalogEdit() : new CatalogEdit().put(next);
        });
    }

    static VolumeRecord findComplete(ClusterView view, String name) throws IOException {
        VolumeRecord volume = view.volume(name);
        if (volume.origin() != null) {
            throw new IOException("it is still being created; try again when that is complete");
        }
        return volume;
    }

    private void create(Create request, @Nullable Caller caller) throws IOException, InterruptedException {
        Long replicas = request.replicas();
        if (request.sha256() != null && !request.importing()) {
            throw new IOException("a read-only volume needs content; pass `import`");
        }
        if (request.keyId() != null && (!request.importing() || request.sha256() != null)) {
            throw new IOException(
                    "an encrypted volume needs its header, and is writable; pass `import`, and no `sha256`");
        }
        String id = creation.begin(
                request.name(),
                request.size(),
                replicas == null ? null : count(replicas),
                VolumeCreation.Addition.NONE,
                request.sha256(),
                request.keyId(),
                request.data(),
                Objects.requireNonNullElse(request.driveClass(), ""));
        if (!request.importing()) {
            creation.end(request.name(), id);
        } else if (caller != null) {
            caller.whenGone(() -> creation.abandon(id));
        }
        // This host can see the complete in-sync set in etcd before the primary has received etcd's reply.
        VolumeStatus _ = poll(request.name(), VolumeCommands::isInSync, IN_SYNC_TIMEOUT);
    }

    public static boolean isInSync(VolumeStatus status) {
        return status.inSync() >= Math.min(status.replicas(), status.members().size());
    }

    public static int count(long replicas) {
        return Math.clamp(replicas, Integer.MIN_VALUE, Integer.MAX_VALUE);
    }

    private void endImport(EndImport request) throws IOException, InterruptedException {
        if (request.keep()) {
            // A replica that has lacked space would otherwise take the reserve of its pool once the volume is complete.
            Predicate<VolumeStatus> failed =
                    it -> it.members().stream().anyMatch(member -> member.is(VolumeStatus.Replica.State.FAILED));
            VolumeStatus imported = poll(request.name(), failed.or(VolumeCommands::isInSync), IN_SYNC_TIMEOUT);
            if (failed.test(imported)) {
                creation.discard(request.id());
                throw new IOException(String.join("; ", imported.notes()) + "; the volume is deleted");
            }
            creation.end(request.name(), request.id());
        } else {
            creation.discard(request.id());
        }
    }

    private void adopt(Adopt request) throws IOException, InterruptedException {
        Names.checkVolume(request.name());
        Adoption.Plan plan = Adoption.plan(host.peers(), request.disks());
        creation.end(request.name(), creation.begin(request.name(), plan.sizeBytes(), plan.images()));
    }

    private void resize(Resize request) throws IOException, InterruptedException {
        Catalog catalog = host.store().refresh().catalog();
        // A restore grows its volume while that is unavailable to other clients.
        boolean isRestored = dependents.stream().anyMatch(it -> it.isRestoring(catalog, request.name()));
        VolumeStatus before = observer.awaitFailover(request.name());
        if (isRestored ? before.primary() == null : before.health() == VolumeStatus.Health.UNAVAILABLE) {
            throw new IOException("it is unavailable; see `lockstep volume status`");
        }
        long storedBytes = request.size() + VolumeRecord.headerBytes(before.keyId());
        amend(request.name(), (view, volume) -> {
            boolean keepsSize =
                    request.size() == before.sizeBytes() && volume.id().equals(before.id());
            for (VolumeDependent dependent : dependents) {
                dependent.checkResize(view, volume, !keepsSize);
            }
            if (volume.isReadOnly()) {
                throw new IOException("it is read-only; clone a snapshot of it for a writable copy");
            }
            VolumeRecord grown = volume.withSize(request.size() + volume.headerBytes());
            // The present size withdraws a request that the replicas have not followed.
            if (keepsSize) {
                return grown;
            }
            if (grown.sizeBytes() < volume.sizeBytes()) {
                throw new IOException("it has %d bytes, and a volume cannot shrink"
                        .formatted(volume.sizeBytes() - volume.headerBytes()));
            }
            HostRoom room = new HostRoom(view);
            for (HostRecord member : view.catalog().presentHosts()) {
                Optional<String> lack = room.lackOfSpace(member, volume, grown.sizeBytes() - volume.sizeBytes());
                if (volume.hosts().contains(member.name()) && lack.isPresent() && !grown.equals(volume)) {
                    throw new IOException(lack.get() + "; add space, or move the replica");
                }
            }
            return grown;
        });
        VolumeObserver.Observation last = observer.await(
                request.name(),
                it -> it.status().sizeBytes() >= request.size()
                        ? it.status().inSync() >= before.inSync()
                        : it.rejection(storedBytes).isPresent(),
                RESIZE_TIMEOUT);
        VolumeStatus after = last.status();
        if (after.sizeBytes() >= request.size() && after.primary() != null) {
            HostCalls.awaitServing(host, request.name(), after.id(), storedBytes);
            return;
        }
        Optional<String> refusal = last.rejection(storedBytes);
        if (refusal.isEmpty() || after.primary() == null) {
            throw new IOException(
                    "it has not grown yet, and the cluster keeps trying; " + String.join("; ", after.notes()));
        }
        // Each further attempt would pause the clients, and keep the primary from all other steps.
        amend(
                request.name(),
                (_, volume) -> volume.id().equals(after.id()) && volume.sizeBytes() == storedBytes
                        ? volume.withSize(after.storedBytes())
                        : volume);
        throw new IOException(refusal.get() + "; the volume keeps its size");
    }

    /// Returns the first status that satisfies a condition, or else the last one.
    private VolumeStatus poll(String name, Predicate<VolumeStatus> condition, Duration timeout)
            throws IOException, InterruptedException {
        return observer.await(name, it -> condition.test(it.status()), timeout).status();
    }

    private void set(Settings request) throws IOException, InterruptedException {
        Long replicas = request.replicas();
        HostCalls.awaitLeases(
                host, _ -> replicas != null && host.view().online().size() < replicas);
        ClusterView _ = SpaceMeter.update(host, (view, gauge) -> {
            VolumeRecord volume = findComplete(view, request.name());
            VolumeSettings settings =
                    VolumeSettings.of(view.catalog(), volume).withLimits(request.iops(), request.bandwidth());
            if (Stream.of(request.iops(), request.bandwidth()).anyMatch(it -> it != null && it > 0)) {
                for (VolumeDependent dependent : dependents) {
                    dependent.checkLimits(view, volume);
                }
            }
            Placement placement = new Placement(view, gauge);
            String driveClass = request.driveClass();
            if (driveClass != null && !driveClass.equals(settings.driveClass())) {
                settings = settings.withDriveClass(driveClass);
                requireClass(
                        view, placement, replicas == null ? volume : volume.withReplicas(count(replicas)), driveClass);
            }
            VolumeRecord next = replicas == null ? volume : withReplicas(view, placement, volume, count(replicas));
            return settings.addTo(
                    next.equals(volume) ? new CatalogEdit() : new CatalogEdit().put(next), view.catalog(), volume);
        });
        if (request.iops() != null || request.bandwidth() != null) {
            HostCalls.applyLimits(host, request.name());
        }
    }

    private static void requireClass(ClusterView view, Placement placement, VolumeRecord volume, String driveClass)
            throws IOException {
        placement.assumeClass(volume, driveClass);
        if (driveClass.isEmpty()) {
            return;
        }
        requireNoDifference(view, volume);
        if (!placement.canComplete(volume)) {
            throw new IOException(
                    "fewer than %d hosts have room for it on a drive of the class %s; see `lockstep cluster drive list`, and add drives or space"
                            .formatted(volume.replicas(), driveClass));
        }
    }

    private static VolumeRecord withReplicas(ClusterView view, Placement placement, VolumeRecord volume, int replicas)
            throws IOException {
        VolumeRecord next = volume.withReplicas(replicas);
        boolean keepsOnlyCopy = replicas == 1
                && view.membership(volume).filter(it -> it.inSync().size() == 1).isPresent();
        if (replicas != volume.replicas() && !keepsOnlyCopy) {
            requireNoDifference(view, volume);
        }
        VolumeRecord trial = placement.fill(next);
        if (next.replicas() > volume.replicas() && !placement.canComplete(trial)) {
            throw new IOException("%d replicas need %d hosts, and %d can have one (%s); add hosts or space"
                    .formatted(next.replicas(), next.replicas(), trial.hosts().size(), placement.obstacles(trial)));
        }
        return replicas < volume.replicas() ? withAbsentHostsLast(view, next) : next;
    }

    /// A drained or moved replica waits for the last host, which is normally its successor. A lower number of replicas
    /// may leave it without one, and it must then wait for the absent host.
    private static VolumeRecord withAbsentHostsLast(ClusterView view, VolumeRecord volume) {
        Set<String> inSync = view.membership(volume).map(Membership::inSync).orElse(Set.of());
        return volume.withHosts(volume.hosts().stream()
                .sorted(Comparator.comparing(it -> !inSync.contains(it) || !view.isWorking(it, volume)))
                .toList());
    }

    /// Rejects a change of the replicas that the [DeletionRule] would keep from ending.
    static void requireNoDifference(ClusterView view, VolumeRecord volume) throws IOException {
        Optional<DeletionRule.Objection> objection = new DeletionRule(view, volume, Map.of()).difference();
        if (objection.isPresent()) {
            throw new IOException(objection.get().text());
        }
    }
}
