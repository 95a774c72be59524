package dev.lockstep.cluster.guest.domain;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Optional;

/// The firmware state that a volume holds, for the commands that must not treat that volume as a disk.
///
/// @hidden
public enum FirmwareKind {
    NVRAM("the UEFI variables"),
    TPM("the TPM state");

    private final String description;

    FirmwareKind(String description) {
        this.description = description;
    }

    /// Returns what a domain keeps in a volume; empty for a disk.
    public static Optional<FirmwareKind> of(DomainXml domain, String volume) {
        if (domain.tpmVolume().equals(Optional.of(volume))) {
            return Optional.of(TPM);
        }
        return domain.nvram().flatMap(DomainDisk::volume).filter(volume::equals).map(_ -> NVRAM);
    }

    /// Rejects a volume that holds the firmware state of a guest.
    ///
    /// @param export the cluster's NBD address
    /// @param consequence the end of the message, with the remedy
    public static void requireNone(ClusterView view, Address export, String volume, String consequence)
            throws IOException {
        Optional<Definition> guest = view.catalog()
                .guestOf(volume)
                .flatMap(it -> view.catalog().record(GuestCatalog.GUESTS + it, GuestCatalog.Entry.class))
                .map(it -> it.guest().definition());
        if (guest.isPresent() && export instanceof Address.Unix(Path socket)) {
            Optional<FirmwareKind> kind = of(DomainXml.parse(guest.get().xml(), socket), volume);
            if (kind.isPresent()) {
                throw new IOException("it holds %s of the guest %s, %s"
                        .formatted(kind.get(), Names.quote(guest.get().name()), consequence));
            }
        }
    }

    /// Rejects a domain that would overwrite its firmware state with other data.
    public static void requireExclusive(DomainXml domain) throws IOException {
        for (DomainDisk disk : domain.writableDisks()) {
            Optional<FirmwareKind> kind = disk.volume().flatMap(it -> of(domain, it));
            if (kind.isPresent()) {
                throw new IOException("its disk %s is the volume that holds %s; detach that disk"
                        .formatted(disk.target(), kind.get()));
            }
        }
        if (domain.tpmVolume().isPresent()
                && domain.tpmVolume().equals(domain.nvram().flatMap(DomainDisk::volume))) {
            throw new IOException("its TPM and its UEFI variables have the same volume; give each its own");
        }
    }

    /// Whether a volume of this size can hold an image. The firmware expects its variables at a fixed address, which
    /// QEMU derives from the size.
    public boolean fits(long imageBytes, long volumeBytes) {
        return this == TPM ? imageBytes <= volumeBytes : imageBytes == volumeBytes;
    }

    @Override
    public String toString() {
        return description;
    }
}
