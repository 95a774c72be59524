package dev.lockstep.block.file;

import java.io.Closeable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;

/// A file that is open for reads at any position. Thread-safe, but no read may overlap [#close].
///
/// It takes the place of a mapping. A thread that hangs in a page fault reaches no safepoint, so the next garbage
/// collection would stop the whole process.
public interface FileContents extends Closeable {
    /// Opens a file, which stays readable if it is deleted. Calls block the calling thread, and ignore interrupts.
    ///
    /// @throws java.nio.file.NoSuchFileException if the file does not exist
    static FileContents open(Path path) throws IOException {
        return LocalContents.open(path);
    }

    /// Returns the length that the file had when it was opened.
    long byteSize();

    /// Returns a copy of a range.
    ///
    /// @throws UncheckedIOException if the drive fails, or the file ends earlier
    ByteBuffer read(long position, int length);

    @Override
    void close();
}
