package dev.lockstep.cluster.snapshot.clone;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.schedule.Deferral;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.CloneGuest;
import dev.lockstep.cluster.volume.VolumeCalls.CloneVolume;
import dev.lockstep.cluster.volume.VolumeCommands;
import dev.lockstep.cluster.volume.VolumeCreation;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The commands that create volumes and guests from snapshots.
///
/// A clone begins as an empty volume, whose replicas are in sync without a comparison. Each then puts an overlay
/// on the snapshot, and only then is the volume complete.
///
/// @hidden
public record CloneCommands(LocalHost host, VolumeCreation creation, LocalClones clones, GuestService guestService) {
    private static final Call<Attach, Nothing> ATTACH = Call.internal(
                    "x-host-attach-clone",
                    "Makes this host's replica of a new clone read as its snapshot.",
                    Attach.class,
                    Nothing.class)
            .within(Duration.ofSeconds(30));

    private record Attach(
            @Argument("The volume, as `NAME@ID`.") String volume) {}

    public List<Command<?>> commands() {
        return List.of(
                VolumeCalls.CLONE.perform(it -> host.attempt("create the volume", it.name(), () -> cloneVolume(it))),
                VolumeCalls.CLONE_GUEST.perform(
                        it -> host.attempt("create the guest", it.name(), () -> cloneGuest(it))),
                ATTACH.perform(it -> {
                    VolumeRecord volume = host.view().catalog().select(it.volume());
                    clones.find(volume.name())
                            .orElseThrow(() -> new IOException("its replica does not run"))
                            .attach();
                }));
    }

    private void cloneVolume(CloneVolume request) throws IOException, InterruptedException {
        Snapshot source =
                new SnapshotIndex(host.store().refresh().catalog()).require(SnapshotName.parse(request.from()));
        long size = Objects.requireNonNullElse(request.size(), source.sizeBytes());
        if (size < source.sizeBytes()) {
            throw new IOException("%s has %d bytes, which is more than SIZE; pass a larger SIZE, or none"
                    .formatted(source.fullName(), source.sizeBytes()));
        }
        creation.end(request.name(), begin(request.name(), source, size, request.replicas(), request.driveClass()));
    }

    private void cloneGuest(CloneGuest request) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        SnapshotGroup group = new SnapshotIndex(view.catalog()).requireGuest(SnapshotName.parse(request.from()));
        Definition original = Objects.requireNonNull(group.guest());
        GuestDefinitions guests = guestService.stored();
        if (guests.read(view, request.name()).isPresent()) {
            throw new IOException("a guest of that name exists; choose another name");
        }
        Map<String, String> names = original.volumesOfCopy(request.name());
        if (request.name().equals(original.name())) {
            throw new IOException("a clone needs another name than the original");
        }
        String xml = GuestDefinitions.copy(original.xml(), guests.socket(), request.name(), names, true);
        Map<String, String> ids = new LinkedHashMap<>();
        boolean added = false;
        try {
            for (Snapshot source : group.volumes()) {
                String name = Objects.requireNonNull(names.get(source.volume()));
                try {
                    ids.put(name, begin(name, source, source.sizeBytes(), null, null));
                } catch (IOException e) {
                    throw new IOException("its volume %s: %s".formatted(Names.quote(name), e.getMessage()), e);
                }
            }
            ClusterView _ = host.store().update(latest -> Deferral.begin(latest.catalog(), ids.keySet(), false));
            for (Map.Entry<String, String> volume : ids.entrySet()) {
                creation.end(volume.getKey(), volume.getValue());
            }
            guests.add(xml, false, original.restartAfterSeconds());
            added = true;
        } finally {
            if (!added) {
                ids.values().forEach(creation::abandon);
                ClusterView _ = host.store().update(latest -> deleteUnused(latest, ids));
            }
        }
    }

    /// A guest that was added although its command has failed keeps its volumes.
    private static CatalogEdit deleteUnused(ClusterView view, Map<String, String> ids) {
        CatalogEdit edit = new CatalogEdit();
        view.catalog().volumes().values().stream()
                .filter(it -> it.id().equals(ids.get(it.name()))
                        && view.catalog().guestOf(it.name()).isEmpty())
                .forEach(it -> edit.delete(view.catalog(), it));
        return edit;
    }

    /// Creates a clone that reads as its snapshot. The caller must pass its ID to [VolumeCreation#end].
    private String begin(
            String name, Snapshot source, long sizeBytes, @Nullable Long replicas, @Nullable String driveClass)
            throws IOException, InterruptedException {
        ClusterView view = host.view();
        VolumeRecord origin = new SnapshotIndex(view.catalog()).requireVolume(source);
        if (new Copies(view, HostCalls.reports(host, view, origin, origin::involves)).isLost(source)) {
            throw new IOException(
                    "every copy of %s is lost or damaged; choose another snapshot, or see `lockstep volume status %s`"
                            .formatted(source.fullName(), origin.name()));
        }
        Optional<Integer> count = Optional.ofNullable(replicas)
                .map(VolumeCommands::count)
                .or(() -> new SnapshotIndex(host.view().catalog())
                        .volumeOf(source)
                        .map(VolumeRecord::replicas));
        String id = creation.begin(
                name,
                sizeBytes,
                count.orElse(null),
                source,
                null,
                clones.dataBytes(source),
                Objects.requireNonNullElse(
                        driveClass, VolumeSettings.of(view.catalog(), origin).driveClass()));
        boolean attached = false;
        try {
            attach(host.view().volume(name));
            attached = true;
            return id;
        } finally {
            if (!attached) {
                creation.discard(id);
            }
        }
    }

    private void attach(VolumeRecord volume) throws IOException, InterruptedException {
        Optional<Membership> before = host.view().membership(volume);
        for (String member : volume.hosts()) {
            try {
                Nothing _ = host.peers().call(member, ATTACH, new Attach(volume.selector()));
            } catch (IOException e) {
                throw new IOException("on %s: %s; try again".formatted(member, e.getMessage()), e);
            }
        }
        // A resync between a replica with the overlay and one without would have copied zeroes.
        if (!host.store().refresh().membership(volume).equals(before)) {
            throw new IOException("one of its replicas has failed meanwhile; try again");
        }
    }
}
