package dev.lockstep.colo.volume;

import dev.lockstep.nbd.Export;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;

/// Where one disk of a volume is exported as a vhost-user-blk device.
///
/// @param disk the name of the disk; empty if the volume has only one
public record VhostUserSocket(String disk, Path path) {
    /// Parses `[DISK=]PATH`.
    public static VhostUserSocket parse(String text) {
        int equals = text.indexOf('=');
        boolean named = equals > 0 && text.lastIndexOf('/', equals) < 0;
        return new VhostUserSocket(
                named ? text.substring(0, equals) : "", Path.of(named ? text.substring(equals + 1) : text));
    }

    /// Listens until the volume is closed. The disk's name is the device's serial number.
    public void serve(HostVolume volume) throws IOException {
        List<String> names = volume.clients().list().stream().map(Export::name).toList();
        String name = disk.isEmpty() && names.size() == 1 ? names.getFirst() : disk;
        if (!names.contains(name)) {
            throw new IOException(
                    "cannot export a disk on %s: write --vhost-user-blk DISK=PATH, where DISK is one of: %s"
                            .formatted(path, String.join(", ", names)));
        }
        volume.serveVhostUser(name, name, path);
    }
}
