package dev.lockstep.cluster.guest.domain;

import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;

/// A read-only drive of a [DomainXml] that has a removable medium or an ISO image. Its methods change that document.
/// Not thread-safe.
///
/// The drive keeps its settings, because `virsh change-media --live --config` fails if those of the instance differ
/// from the definition's. It needs no error policy, because its requests wait for the volume.
public record Medium(DomainDisk drive) {
    static boolean isIn(DomainDisk drive) {
        String source = drive.source().strip().toLowerCase(Locale.ROOT);
        return drive.disk().has("readonly") && !source.isEmpty() && (isRemovable(drive) || source.endsWith(".iso"));
    }

    private static boolean isRemovable(DomainDisk drive) {
        return List.of("cdrom", "floppy").contains(drive.disk().get("device"));
    }

    /// Returns the storage pool of libvirt that has the image; empty if the source is of another kind.
    public String pool() {
        return drive.disk().get("source", "pool");
    }

    /// Returns the image's name in its [#pool].
    public String nameInPool() {
        return drive.disk().get("source", "volume");
    }

    /// Whether a volume with the bytes of the image would give the guest the same content.
    public boolean isPlainImage() {
        return drive.volume().isEmpty()
                && !(drive.path() + pool()).isEmpty()
                && Stream.of("encryption", "source/encryption", "source/slices").noneMatch(drive.disk()::has);
    }

    /// Makes a volume with the same content the source.
    public void moveTo(String volume) {
        drive.disk().remove("source", "backingStore", "driver/metadata_cache");
        drive.disk().child("driver").set("name", "qemu").set("type", "raw");
        drive.setSource(volume);
    }

    /// Empties a drive with a removable medium, and removes any other.
    public void eject() {
        if (isRemovable(drive)) {
            drive.disk().remove("source", "backingStore").set("type", "file");
        } else {
            drive.disk().detach();
        }
    }
}
