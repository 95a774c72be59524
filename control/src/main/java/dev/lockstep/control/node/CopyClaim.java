package dev.lockstep.control.node;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.FileCalls;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.SwitchStore;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.UUID;

/// The proof that storage holds an unfinished copy of a disk, which the next copy of that disk may overwrite. It is a
/// file in the state directory, named after the storage's identity. Every method blocks.
///
/// @param disk the location of the disk's top image, as [ImagePlace#locate] returns it
/// @param storage the location of the target
/// @hidden
public record CopyClaim(String disk, String storage) {
    /// Whether the disk has the claim.
    ///
    /// @param checksum returns the storage's present checksum, which must be that of a sealed claim
    public boolean exists(FileCalls.Call<String, IOException> checksum) throws IOException {
        Path file = file();
        List<String> lines = Files.exists(file) ? Files.readAllLines(file) : List.of();
        return lines.contains(identity(disk)) && (lines.size() == 1 || lines.contains(checksum.run()));
    }

    /// Adds a checksum of the abandoned copy, which another use of the storage changes.
    public void seal(String checksum) throws IOException {
        AtomicFile.replace(file(), Files.readString(file()) + checksum + "\n");
    }

    /// Records durably that the storage receives a copy of the disk. Does nothing if either has no lasting name.
    public void take() throws IOException {
        if (!identity(disk).isEmpty() && !identity(storage).isEmpty()) {
            Files.createDirectories(SwitchStore.HOST.directory());
            AtomicFile.replace(file(), identity(disk) + "\n");
        }
    }

    /// Ends any disk's claim, once the storage holds a complete copy or is empty.
    public void release() throws IOException {
        Files.deleteIfExists(file());
    }

    private static String identity(String location) {
        return ImagePlace.of(location).identity();
    }

    private Path file() {
        UUID name = UUID.nameUUIDFromBytes(identity(storage).getBytes(StandardCharsets.UTF_8));
        return SwitchStore.HOST.directory().resolve(name + ".moving");
    }
}
