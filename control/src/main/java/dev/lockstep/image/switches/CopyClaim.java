package dev.lockstep.image.switches;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.UUID;

/// The proof that storage holds an unfinished copy of a disk, which the next copy of that disk may overwrite. It is a
/// file in the state directory, named after the storage's identity. Every method blocks.
///
/// @param disk the location of the disk's top image, as [ImagePlace#locate] returns it
/// @param storage the location of the target
public record CopyClaim(String disk, String storage) {
    /// Whether the disk has the claim.
    public boolean exists() throws IOException {
        Path file = file(storage);
        return Files.exists(file) && Files.readAllLines(file).contains(identity(disk));
    }

    /// Records durably that the storage receives a copy of the disk. Does nothing if either has no lasting name.
    public void take() throws IOException {
        if (!identity(disk).isEmpty() && !identity(storage).isEmpty()) {
            Files.createDirectories(SwitchStore.HOST.directory());
            AtomicFile.replace(file(storage), identity(disk) + "\n");
        }
    }

    /// Ends the claim durably, once the storage holds a complete copy or is empty.
    public void release() throws IOException {
        Path file = file(storage);
        if (Files.deleteIfExists(file)) {
            DirectorySync.parentOf(file);
        }
    }

    /// Ends any disk's claim on storage that receives another image. A state directory that is not writable is ignored.
    static void forget(String storage) {
        boolean _ = file(storage).toFile().delete();
    }

    private static String identity(String location) {
        return ImagePlace.of(location).identity();
    }

    private static Path file(String storage) {
        UUID name = UUID.nameUUIDFromBytes(identity(storage).getBytes(StandardCharsets.UTF_8));
        return SwitchStore.HOST.directory().resolve(name + ".moving");
    }
}
