package dev.lockstep.block.journal;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;

/// The segments of another replica's snapshots, from which [SnapshotImport] copies. A segment's file never changes,
/// but may be deleted at any time.
public interface SegmentSource {
    /// The most that one [#read] returns.
    int READ_BYTES_MAX = 256 << 10;

    /// A segment in its place.
    ///
    /// @param bytes the size of its file; 0 if it cannot be copied, because it is still open or is damaged
    /// @param snapshot the ID of the snapshot that begins with it, or empty
    /// @param size that snapshot's size in bytes
    /// @param durable whether that snapshot is durable
    record Part(long number, long bytes, String snapshot, long size, boolean durable) {}

    /// Returns the segments, oldest first.
    List<Part> parts() throws IOException, InterruptedException;

    /// Reads from a segment's file. The result is empty if the segment no longer exists.
    ByteBuffer read(long number, long offset) throws IOException, InterruptedException;

    /// Verifies a segment of which a copy was damaged, so that the replica no longer offers it if the damage is there.
    void verify(long number) throws IOException, InterruptedException;
}
