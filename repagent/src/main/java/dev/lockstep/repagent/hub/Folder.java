package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockDevice;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.List;

/// Where a replica lives.
interface Folder {
    /// The names of its files.
    List<String> names() throws IOException;

    /// Opens a file for reading and writing.
    BlockDevice open(String name) throws IOException;

    /// Makes an empty file, which a power cut does not take away, and opens it.
    BlockDevice create(String name) throws IOException;

    /// What a file holds now, for reading. It stays readable when the file is deleted, and takes
    /// its space until the arena is closed.
    ///
    /// @throws java.nio.file.NoSuchFileException if it was deleted
    MemorySegment map(String name, Arena arena) throws IOException;

    /// Deletes a file, which a power cut may bring back. One that is missing is fine.
    void delete(String name) throws IOException;
}
