package dev.lockstep.cluster.guest.domain;

import java.io.IOException;
import java.util.Optional;

/// The firmware state that a volume holds, for the commands that must not treat that volume as a disk.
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
