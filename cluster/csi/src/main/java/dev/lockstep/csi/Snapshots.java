package dev.lockstep.csi;

import static dev.lockstep.csi.Rpc.rejection;
import static dev.lockstep.csi.Rpc.required;

import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.snapshot.Inventory;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.csi.wire.Csi;
import io.grpc.Status;
import java.io.IOException;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// The controller's calls on snapshots, which are crash-consistent.
record Snapshots(MountHost host) {
    private List<Inventory.Saved> read(String volumePrefix) throws IOException, InterruptedException {
        return Volumes.read(host, volumePrefix).volumes().stream()
                .flatMap(it -> it.snapshots().stream())
                .toList();
    }

    private Optional<Inventory.Saved> find(String id) throws IOException, InterruptedException {
        return read(id.replaceFirst("@.*", "")).stream()
                .filter(it -> it.snapshot().fullName().equals(id))
                .findFirst();
    }

    Snapshot require(String id) throws IOException, InterruptedException {
        return find(id).orElseThrow(() -> rejection(
                        Status.NOT_FOUND,
                        "there is no snapshot %s; see `lockstep snapshot list`".formatted(Names.quote(id))))
                .snapshot();
    }

    Csi.SnapshotEntry create(Csi.CreateSnapshotRequest request) throws IOException, InterruptedException {
        String name = Ids.of(required("name", request.getName()));
        String volume = required("source_volume_id", request.getSourceVolumeId());
        Parameters.requireKnown(request.getParametersMap(), List.of());
        return Rpc.inTurn("@" + name, () -> {
            for (Inventory.Saved saved : read("")) {
                if (saved.snapshot().name().equals(name)) {
                    if (!saved.snapshot().volume().equals(volume)) {
                        throw rejection(
                                Status.ALREADY_EXISTS,
                                "the snapshot %s has that name; choose another"
                                        .formatted(saved.snapshot().fullName()));
                    }
                    return describe(saved.snapshot());
                }
            }
            return describe(require(take(Volumes.require(host, volume).name(), name)));
        });
    }

    private String take(String volume, String name) throws IOException, InterruptedException {
        String id = volume + "@" + name;
        try {
            var _ = host.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of(id), false, false, false));
            return id;
        } catch (IOException e) {
            SnapshotCalls.Usage usage = host.call(SnapshotCalls.LIMIT, new SnapshotCalls.Limit(volume, null, null));
            SnapshotLimits limits = usage.limits();
            if ((limits.count() > 0 && usage.count() >= limits.count())
                    || (limits.spaceBytes() > 0 && usage.usedBytes() >= limits.spaceBytes())) {
                throw rejection(Status.RESOURCE_EXHAUSTED, String.valueOf(e.getMessage()));
            }
            throw e;
        }
    }

    /// Takes the temporary snapshot from which a clone is copied, and returns its ID.
    String takeForClone(String volume, String clone) throws IOException, InterruptedException {
        return take(volume, Ids.cloningSnapshot(clone));
    }

    /// Deletes the temporary snapshot of a volume, if it is a clone and still has one.
    void deleteForClone(String clone) throws IOException, InterruptedException {
        if (Ids.withoutSource(clone).equals(clone)) {
            return;
        }
        String name = Ids.cloningSnapshot(clone);
        for (Inventory.Saved saved : read("")) {
            if (saved.snapshot().name().equals(name)) {
                deleteIfPresent(saved.snapshot().fullName());
            }
        }
    }

    Csi.Empty delete(Csi.Id request) throws IOException, InterruptedException {
        String id = required("snapshot_id", request.getId());
        return Rpc.inTurn(id.replaceFirst(".*@", "@"), () -> {
            deleteIfPresent(id);
            return Rpc.EMPTY;
        });
    }

    void deleteIfPresent(String id) throws IOException, InterruptedException {
        Inventory.Saved saved = find(id).orElse(null);
        if (saved != null) {
            if (!saved.pinnedBy().isEmpty()) {
                throw rejection(Status.FAILED_PRECONDITION, describeUse(saved));
            }
            try {
                var _ = host.call(SnapshotCalls.DELETE, new SnapshotCalls.Delete(id, false));
            } catch (IOException e) {
                if (hasClients(saved.snapshot())) {
                    throw rejection(Status.FAILED_PRECONDITION, String.valueOf(e.getMessage()));
                }
                throw e;
            }
        }
    }

    private boolean hasClients(Snapshot snapshot) throws IOException, InterruptedException {
        return Stream.of(host.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(snapshot.volume(), false)))
                .anyMatch(it -> it.id().equals(snapshot.id()) && it.readers() != null);
    }

    static String describeUse(Inventory.Saved saved) {
        return "the snapshot %s is in use by %s; try again when that has ended"
                .formatted(saved.snapshot().fullName(), String.join(" and ", saved.pinnedBy()));
    }

    Csi.SnapshotList list(Csi.ListRequest request) throws IOException, InterruptedException {
        String volume = request.getSourceVolumeId();
        String id = request.getSnapshotId();
        Volumes.Page<Snapshot> page = Volumes.page(
                read(volume).stream()
                        .map(Inventory.Saved::snapshot)
                        .filter(it -> volume.isEmpty() || it.volume().equals(volume))
                        .filter(it -> id.isEmpty()
                                ? !Ids.isCloningSnapshot(it.name())
                                : it.fullName().equals(id))
                        .toList(),
                Snapshot::fullName,
                request);
        return Csi.SnapshotList.newBuilder()
                .addAllEntries(page.entries().stream().map(Snapshots::describe).toList())
                .setNextToken(page.nextToken())
                .build();
    }

    private static Csi.SnapshotEntry describe(Snapshot snapshot) {
        Instant time = snapshot.time();
        return Csi.SnapshotEntry.newBuilder()
                .setSnapshot(Csi.Snapshot.newBuilder()
                        .setSnapshotId(snapshot.fullName())
                        .setSourceVolumeId(snapshot.volume())
                        .setSizeBytes(snapshot.sizeBytes())
                        .setCreationTime(Csi.Timestamp.newBuilder()
                                .setSeconds(time.getEpochSecond())
                                .setNanos(time.getNano()))
                        .setReadyToUse(true))
                .build();
    }
}
