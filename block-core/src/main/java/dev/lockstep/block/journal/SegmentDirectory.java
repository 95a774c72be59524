package dev.lockstep.block.journal;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.file.FileContents;
import java.io.IOException;
import java.nio.file.NoSuchFileException;
import java.util.List;

/// The directory that holds a journal's files. Tests substitute one that simulates power failures.
public interface SegmentDirectory {
    /// Creates the directory durably if it does not exist. Its parent must exist.
    default void make() throws IOException {}

    /// Returns the names of the files.
    List<String> names() throws IOException;

    /// Returns the names of the files; nothing if the directory does not exist.
    default List<String> namesIfPresent() throws IOException {
        try {
            return names();
        } catch (NoSuchFileException _) {
            return List.of();
        }
    }

    /// Returns the size of a file in bytes.
    default long size(String name) throws IOException {
        try (FileContents file = contents(name)) {
            return file.byteSize();
        }
    }

    /// Returns the number that [#storeSequence] has stored; 0 if it is missing or unreadable.
    default long storedSequence() {
        return 0;
    }

    /// Stores a number outside the directory, so that it survives the directory's removal or replacement.
    default void storeSequence(long sequence, boolean isDurable) throws IOException {}

    /// Drops a file's clean pages from the page cache, so that the next read reaches the drive.
    default void evict(String name) {}

    /// Opens a file for reading and writing.
    BlockDevice open(String name) throws IOException;

    /// Creates an empty file durably, and opens it.
    BlockDevice create(String name) throws IOException;

    /// Opens a file for reading. If the file is deleted, it stays readable and keeps its
    /// space until it is closed.
    ///
    /// @throws java.nio.file.NoSuchFileException if the file does not exist
    FileContents contents(String name) throws IOException;

    /// Deletes a file if it exists. The deletion is not synced, so a power failure may undo it.
    void delete(String name) throws IOException;
}
