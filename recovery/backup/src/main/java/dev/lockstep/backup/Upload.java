package dev.lockstep.backup;

import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;

/// A new file of a repository, which is written in chunks of [Checksum#CHUNK_BYTES]. Closing it before [#finish]
/// leaves garbage that [Storage#cleanUp] removes.
interface Upload extends Closeable {
    /// Waits while the storage is too far behind. Thread-safe.
    default void awaitCapacity() throws IOException {}

    /// Ends the waits for the storage with a failure, where that is possible. Thread-safe.
    default void cancel() {}

    /// Writes one chunk. Each is written once, in any order, and only the last may be short. Thread-safe.
    void write(long offset, ByteBuffer chunk) throws IOException;

    /// Makes the file durable, so that a manifest can list it.
    void finish(Manifest.Image entry) throws IOException;
}
