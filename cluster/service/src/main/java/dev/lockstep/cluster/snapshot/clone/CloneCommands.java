package dev.lockstep.cluster.snapshot.clone;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.CloneVolume;
import dev.lockstep.cluster.volume.VolumeCommands;
import dev.lockstep.cluster.volume.VolumeCreation;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The commands that create volumes from snapshots.
///
/// A clone begins as an empty volume, whose replicas are in sync without a comparison. Each then puts an overlay
/// on the snapshot, and only then is the volume complete.
public record CloneCommands(LocalHost host, VolumeCreation creation, LocalClones clones) {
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
        creation.end(
                request.name(),
                begin(request.name(), source, request.size(), request.replicas(), request.driveClass()));
    }

    /// Creates a clone that reads as its snapshot, and has its key. The caller must pass its ID to
    /// [VolumeCreation#end].
    ///
    /// @param size in bytes, as clients see it; null for that of the snapshot
    public String begin(
            String name, Snapshot source, @Nullable Long size, @Nullable Long replicas, @Nullable String driveClass)
            throws IOException, InterruptedException {
        ClusterView view = host.view();
        VolumeRecord origin = new SnapshotIndex(view.catalog()).requireVolume(source);
        long sourceBytes = source.sizeBytes() - origin.headerBytes();
        long sizeBytes = Objects.requireNonNullElse(size, sourceBytes);
        if (sizeBytes < sourceBytes) {
            throw new IOException("%s has %d bytes, which is more than SIZE; pass a larger SIZE, or none"
                    .formatted(source.fullName(), sourceBytes));
        }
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
                (edit, latest, volume) -> Clone.begin(latest, volume, source, edit),
                null,
                origin.keyId(),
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
