package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.clientlib.LibraryDevice;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import java.io.IOException;
import java.util.List;
import java.util.Set;

/// Creates, identifies and deletes files in GlusterFS and Ceph through their drivers.
public final class StoredFile {
    private static final Set<String> DRIVERS = Set.of("gluster", "rbd");

    private StoredFile() {}

    /// Returns whether options describe such a file.
    public static boolean is(Options file) {
        return file.find("driver") instanceof Text(String driver) && DRIVERS.contains(driver);
    }

    /// Creates an empty file if none exists.
    ///
    /// @param objects the objects that its options may refer to
    /// @return whether it was created
    public static boolean createIfMissing(Options file, UserObjects objects) throws IOException {
        // A file that exists is not opened for writing, which would warn of its other clients.
        try (OpenImage made = open(file.with("create", "on").with("read-only", "on"), objects)) {
            return made.image().bare() instanceof LibraryDevice device && device.isNew();
        }
    }

    /// Returns the file's name, followed by an ID that distinguishes it from others with that name.
    public static List<String> marks(Options file) throws IOException {
        try (OpenImage known = open(file.with("read-only", "on"), UserObjects.NONE)) {
            return known.image().bare() instanceof LibraryDevice device
                    ? List.of(device.description(), device.id())
                    : List.of(known.image().filename());
        }
    }

    /// Deletes a file that is not in use.
    public static void delete(Options file, UserObjects objects) throws IOException {
        try (OpenImage gone = open(file, objects)) {
            if (gone.image().bare() instanceof LibraryDevice device) {
                device.delete();
            }
        }
    }

    private static OpenImage open(Options file, UserObjects objects) throws BlockException {
        return OpenImage.open(file, Inherited.NOTHING, Drivers.all(objects));
    }
}
