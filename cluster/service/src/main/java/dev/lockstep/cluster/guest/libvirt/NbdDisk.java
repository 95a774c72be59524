package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.guest.domain.Xml;
import java.io.IOException;
import java.util.Optional;

/// The disk with which an instance uses a volume over NBD.
///
/// @param target the name of the device, such as `vda`
/// @param index libvirt's number for the disk's source, which names its node in QEMU
/// @param reconnects whether QEMU opens a new connection when the server closes one
public record NbdDisk(String volume, String target, String index, boolean reconnects, boolean isVirtio) {
    /// Returns the disk of a domain that is on a volume; empty if the domain does not use the volume over NBD.
    public static Optional<NbdDisk> find(Libvirt libvirt, String uuid, String volume) throws IOException {
        String xml = libvirt.inspect(uuid).live();
        if (xml.isEmpty()) {
            throw new IOException("libvirt has no definition of it; wait until its host has defined it again");
        }
        return Xml.parse(xml).all("devices/disk").stream()
                .filter(it -> it.get("source", "protocol").equals("nbd")
                        && it.get("source", "name").equals(volume))
                .findFirst()
                .map(it -> new NbdDisk(
                        volume,
                        it.get("target", "dev"),
                        it.get("source", "index"),
                        it.get("source/reconnect", "delay").matches("[1-9].*"),
                        it.get("target", "bus").equals("virtio")));
    }

    /// Notifies the guest of the volume's size, after the server has closed the connection that had the old one.
    public void grow(Libvirt libvirt, String uuid, long sizeBytes) throws IOException {
        try {
            libvirt.resize(uuid, this, sizeBytes);
        } catch (IOException _) {
            // QEMU reconnects only for a request, and the guest may be idle.
            libvirt.touch(uuid, this);
            libvirt.resize(uuid, this, sizeBytes);
        }
    }
}
