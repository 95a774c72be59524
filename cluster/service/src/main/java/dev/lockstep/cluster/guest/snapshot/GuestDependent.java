package dev.lockstep.cluster.guest.snapshot;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.domain.FirmwareKind;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeDependent;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// The objections of guests, and of their snapshots, to the commands on their disks, media and firmware volumes.
///
/// @param export the cluster's NBD address
public record GuestDependent(GuestService guests, Address export) implements VolumeDependent {
    @Override
    public void checkResize(ClusterView view, VolumeRecord volume, boolean changesSize) throws IOException {
        if (changesSize) {
            requireNoFirmware(view, volume.name(), "and must keep its size; resize one of the guest's disks instead");
        }
    }

    @Override
    public void checkLimits(ClusterView view, VolumeRecord volume) throws IOException {
        requireNoFirmware(
                view, volume.name(), "whose firmware could time out under a limit; limit the guest's disks instead");
    }

    /// @param consequence the end of the message, with the remedy
    private void requireNoFirmware(ClusterView view, String volume, String consequence) throws IOException {
        Optional<Definition> guest = view.catalog()
                .guestOf(volume)
                .flatMap(it -> view.catalog().record(GuestCatalog.GUESTS + it, GuestCatalog.Entry.class))
                .map(it -> it.guest().definition());
        if (guest.isPresent() && export instanceof Address.Unix(Path socket)) {
            Optional<FirmwareKind> kind =
                    FirmwareKind.of(DomainXml.parse(guest.get().xml(), socket), volume);
            if (kind.isPresent()) {
                throw new IOException("it holds %s of the guest %s, %s"
                        .formatted(kind.get(), Names.quote(guest.get().name()), consequence));
            }
        }
    }

    @Override
    public void checkDeletion(ClusterView view, VolumeRecord volume, boolean withSnapshots) throws IOException {
        Optional<String> guest = view.catalog().guestOf(volume.name());
        if (guest.isPresent()) {
            throw new IOException("the guest %s uses it; run `lockstep guest remove` first, or `lockstep guest delete`"
                    .formatted(Names.quote(guest.get())));
        }
        List<String> readers = readers(view, volume, _ -> true);
        if (!readers.isEmpty()) {
            throw new IOException(
                    "it is in a drive of %s; eject it with `virsh change-media`, and delete the guests' snapshots that have it"
                            .formatted(String.join(", ", readers)));
        }
    }

    @Override
    public void addDeletion(CatalogEdit edit, Catalog catalog, VolumeRecord volume) {
        String key = Catalog.GUEST_VOLUMES + volume.name();
        if (catalog.get(key).isPresent()) {
            edit.delete(key);
        }
    }

    /// Describes the guests, and the snapshots of guests, that have a volume in a read-only drive.
    ///
    /// @param counted selects the guests
    public List<String> readers(ClusterView view, VolumeRecord volume, Predicate<Definition> counted) {
        Predicate<Definition> reads = counted.and(it -> it.mediaVolumes().contains(volume.name()));
        SnapshotIndex index = new SnapshotIndex(view.catalog());
        return Stream.concat(
                        guests.definitions(view).stream()
                                .filter(reads)
                                .map(it -> "the guest " + Names.quote(it.name())),
                        index.all().stream()
                                .filter(it -> it.owner() != Snapshot.Owner.BACKUP
                                        && !it.volumeId().equals(volume.id()))
                                .flatMap(it -> GuestSnapshot.definition(index.catalog(), it)
                                        .filter(reads)
                                        .map(guest -> "the snapshot %s@%s".formatted(guest.name(), it.name()))
                                        .stream()))
                .distinct()
                .toList();
    }
}
