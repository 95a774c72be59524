package dev.lockstep.cluster.guest.snapshot;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// A [SnapshotGroup] of all volumes of a guest, with the definition that the guest had. Hosts exchange its JSON.
public record GuestSnapshot(
        List<Snapshot> volumes, Definition guest, @Nullable String freezeError) {
    public GuestSnapshot {
        volumes = List.copyOf(volumes);
    }

    /// Returns the snapshot with a name.
    ///
    /// @throws IOException if there is none, or one of its volumes has been deleted
    public static GuestSnapshot require(Catalog catalog, SnapshotName name) throws IOException {
        return of(catalog, new SnapshotIndex(catalog).requireParts(name));
    }

    /// Returns the snapshot that consists of these parts, which must belong to a guest.
    ///
    /// @throws IOException if one of its volumes or its definition is missing
    public static GuestSnapshot of(Catalog catalog, List<Snapshot> parts) throws IOException {
        Snapshot.GuestPart guest = Objects.requireNonNull(parts.getFirst().guest());
        List<String> missing = new ArrayList<>(guest.volumes());
        parts.forEach(it -> missing.remove(it.volume()));
        if (!missing.isEmpty()) {
            throw new IOException("it no longer has the volume %s; use the snapshots of its other volumes one by one"
                    .formatted(String.join(", ", missing)));
        }
        String definition = catalog.get(SnapshotIndex.DEFINITIONS + guest.definition())
                .orElseThrow(() -> new IOException(
                        "the catalog has lost the guest's definition; use the snapshots of its volumes one by one"));
        return new GuestSnapshot(parts, RecordJson.parse(definition, Definition.class), null);
    }

    /// Returns the definition that the guest of a snapshot had; empty for the snapshot of a volume.
    public static Optional<Definition> definition(Catalog catalog, Snapshot snapshot) {
        return Optional.ofNullable(snapshot.guest())
                .flatMap(it -> catalog.record(SnapshotIndex.DEFINITIONS + it.definition(), Definition.class));
    }

    SnapshotGroup toGroup() {
        return new SnapshotGroup(volumes, freezeError);
    }
}
