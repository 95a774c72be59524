package dev.lockstep.cluster.service;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Wanted;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.DeletedGuest;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.snapshot.GuestDependent;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshot;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.schedule.ScheduleIndex;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeDeletion;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The commands that list and delete all that belongs to a guest.
///
/// One transaction deletes the guest, its volumes and its schedules, so an interrupted command leaves all or none of
/// them. The hosts then delete the replicas and undefine the domain by themselves.
public record GuestDeletion(
        LocalHost host, VolumeDeletion volumes, GuestService guests, GuestDependent media, SnapshotService snapshots) {
    private static final Duration UNDEFINE_TIMEOUT = Duration.ofSeconds(15);

    public record Request(
            @Argument("The guest's name.") String name,

            @Argument("The UUID that `guest-delete-list` returned.")
            String uuid,

            @Argument("The volumes that `guest-delete-list` returned.")
            List<String> volumes,

            @Argument(value = "Whether to proceed although an old instance may be running.", otherwise = "false")
            boolean force) {}

    /// What the deletion of a guest destroys.
    ///
    /// @param kept the volumes of the guest that stay, each with the reason
    public record Inventory(
            String name,
            String uuid,
            List<String> volumes,
            List<String> snapshots,
            List<String> schedules,
            Map<String, String> kept) {
        /// Returns the request that deletes this.
        public Request confirm(boolean force) {
            return new Request(name, uuid, volumes, force);
        }
    }

    /// The result of a deletion.
    ///
    /// @param pendingHosts the hosts that undefine the domain later, when they and their libvirt respond
    public record Deleted(List<String> pendingHosts) {}

    public static final Call<GuestCalls.Describe, Inventory> LIST = Call.command(
            "guest-delete-list",
            "Returns what `guest-delete` would destroy.",
            GuestCalls.Describe.class,
            Inventory.class);

    public static final Call<Request, Deleted> DELETE = Call.command(
            "guest-delete",
            "Deletes a stopped guest with its volumes, snapshots and schedules.",
            Request.class,
            Deleted.class);

    /// @param snapshots those of the guest, and all others of `volumes`
    private record Plan(
            Definition guest, List<VolumeRecord> volumes, List<Snapshot> snapshots, Map<String, String> kept) {
        List<String> names() {
            return volumes.stream().map(VolumeRecord::name).toList();
        }
    }

    public List<Command<?>> commands() {
        return List.of(LIST.serve(it -> list(it.name())), DELETE.serve((it, caller) -> {
            host.attempt("delete the guest", it.name(), () -> delete(it, Wanted.by(caller)));
            return new Deleted(DeletedGuest.pendingHosts(host.view(), it.uuid()));
        }));
    }

    private Inventory list(String name) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        Set<String> connected = new HashSet<>();
        if (guests.status(view, name).isStopped()) {
            for (VolumeRecord volume : plan(view, name, _ -> false).volumes()) {
                if (volume.isReadOnly() && volumes.clients(volume) > 0) {
                    connected.add(volume.name());
                }
            }
        }
        Plan plan = plan(view, name, connected::contains);
        return new Inventory(
                name,
                plan.guest().uuid(),
                plan.names(),
                plan.snapshots().stream()
                        .filter(it -> it.owner() != Snapshot.Owner.BACKUP)
                        .map(it ->
                                it.guest() == null ? it.fullName() : it.guest().name() + "@" + it.name())
                        .distinct()
                        .toList(),
                Stream.concat(
                                Stream.of(Target.guest(name)),
                                plan.names().stream().map(Target::volume))
                        .flatMap(it -> ScheduleIndex.setFor(view.catalog(), it).values().stream())
                        .map(it -> "%s of %s".formatted(it.kind(), it.target()))
                        .toList(),
                plan.kept());
    }

    /// @param connected selects the read-only volumes that stay for their clients
    private Plan plan(ClusterView view, String name, Predicate<String> connected) throws IOException {
        Definition guest = guests.definition(view, name);
        SnapshotIndex index = new SnapshotIndex(view.catalog());
        Predicate<Definition> isSame = it -> it.uuid().equals(guest.uuid());
        Set<String> names = new TreeSet<>(guest.volumes());
        Stream.concat(
                        Stream.of(guest),
                        index.all().stream()
                                .flatMap(it -> GuestSnapshot.definition(index.catalog(), it).filter(isSame).stream()))
                .flatMap(it -> it.readOnlyVolumes(view.catalog()).stream())
                .forEach(it -> names.add(it.name()));
        names.retainAll(view.catalog().volumes().keySet());
        List<VolumeRecord> doomed = new ArrayList<>();
        Map<String, String> kept = new TreeMap<>();
        for (String each : names) {
            VolumeRecord volume = view.volume(each);
            otherUser(view, volume, isSame.negate())
                    .or(() -> Optional.of("a client").filter(_ -> volume.isReadOnly() && connected.test(each)))
                    .ifPresentOrElse(user -> kept.put(each, user + " uses it"), () -> doomed.add(volume));
        }
        Set<String> attached = guests.definitions(view).stream()
                .filter(isSame.negate())
                .flatMap(it -> it.media().stream())
                .collect(Collectors.toSet());
        return new Plan(
                guest,
                doomed,
                index.all().stream()
                        .filter(it ->
                                index.volumeOf(it).filter(doomed::contains).isPresent()
                                        || (GuestSnapshot.definition(index.catalog(), it)
                                                        .filter(isSame)
                                                        .isPresent()
                                                && !attached.contains(it.fullName())))
                        .toList(),
                kept);
    }

    /// Describes something other than the guest that needs one of its volumes.
    private Optional<String> otherUser(ClusterView view, VolumeRecord volume, Predicate<Definition> isOther) {
        SnapshotIndex index = new SnapshotIndex(view.catalog());
        Stream<String> foreign = index.of(volume).stream()
                .filter(it -> it.owner() != Snapshot.Owner.BACKUP)
                .filter(it -> volume.isReadOnly()
                        || GuestSnapshot.definition(index.catalog(), it)
                                .filter(isOther)
                                .isPresent())
                .map(it -> "the snapshot " + it.fullName());
        return Stream.concat(media.readers(view, volume, isOther).stream(), foreign)
                .findFirst();
    }

    private void delete(Request request, Wanted wanted) throws IOException, InterruptedException {
        ClusterView before = host.store().refresh();
        Plan plan = check(before, request);
        CatalogEdit _ = edit(before, plan);
        List<Map<String, HostReport>> reports = Task.map(plan.volumes(), volume -> {
            try {
                return volumes.requireNoClients(before, volume);
            } catch (IOException e) {
                throw new IOException("its volume %s: %s".formatted(volume.name(), e.getMessage()), e);
            }
        });
        deleteFromOtherVolumes(before, plan, wanted);
        ClusterView _ = host.store().update(view -> {
            Plan latest = check(view, request);
            if (!plan.volumes().stream()
                    .allMatch(it -> view.catalog().current(it).isPresent())) {
                throw changed();
            }
            wanted.require();
            return edit(view, latest);
        });
        for (int index = 0; index < reports.size(); index++) {
            volumes.awaitCleanUp(plan.names().get(index), reports.get(index));
        }
        boolean _ = host.store()
                .await(
                        view -> DeletedGuest.pendingHosts(view, request.uuid()).stream()
                                .noneMatch(view::isOnline),
                        UNDEFINE_TIMEOUT);
    }

    /// Deletes the guest's snapshots on the volumes that stay. They may be too many for one transaction, and a
    /// repeated command finds them only while the guest exists.
    private void deleteFromOtherVolumes(ClusterView view, Plan plan, Wanted wanted)
            throws IOException, InterruptedException {
        List<Snapshot> parts = plan.snapshots().stream()
                .filter(it -> !plan.names().contains(it.volume()))
                .toList();
        if (!parts.isEmpty()) {
            new Copies(view, HostCalls.reports(host, view)).requireNoClients(parts);
        }
        for (Snapshot part : parts) {
            wanted.require();
            snapshots.delete(List.of(part));
        }
    }

    /// Returns the plan, if it is the confirmed one and the catalog permits it.
    private Plan check(ClusterView view, Request request) throws IOException {
        Plan plan = plan(view, request.name(), it -> !request.volumes().contains(it));
        if (!plan.guest().uuid().equals(request.uuid()) || !plan.names().equals(request.volumes())) {
            throw changed();
        }
        GuestStatus status = guests.status(view, request.name());
        if (!status.isStopped()) {
            throw new IOException("it is %s; run `lockstep guest stop` first".formatted(status.state()));
        }
        List<String> absent = guests.stored().deposed(view, request.name()).stream()
                .filter(it -> !view.isOnline(it))
                .toList();
        if (!absent.isEmpty() && !request.force()) {
            throw new IOException(
                    "an old instance may still run on %s, and could write to a new volume of the same name. Wait for that host, or power it off and pass --force"
                            .formatted(String.join(", ", absent)));
        }
        SnapshotIndex.requireUnpinned(view, plan.snapshots());
        return plan;
    }

    private static IOException changed() {
        return new IOException("it has changed since its volumes were listed; run the command again");
    }

    private CatalogEdit edit(ClusterView view, Plan plan) throws IOException {
        CatalogEdit edit = new CatalogEdit();
        guests.stored().delete(view, plan.guest().name(), edit);
        ScheduleIndex.deleteFor(view.catalog(), Target.guest(plan.guest().name()), edit);
        for (VolumeRecord volume : plan.volumes()) {
            volumes.addTo(edit, view.catalog(), volume);
        }
        if (edit.changes().size() > CatalogEdit.KEYS_MAX) {
            throw new IOException(
                    "it has too many volumes for one step; detach some, and run `lockstep volume delete` for those");
        }
        return edit;
    }
}
