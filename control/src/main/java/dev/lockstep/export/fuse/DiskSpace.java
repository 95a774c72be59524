package dev.lockstep.export.fuse;

import java.io.IOException;

/// The operations on a disk that involve its other users, and so cannot be requests on the export's edge.
public interface DiskSpace {
    /// Grows or shrinks the disk.
    void resize(long bytes) throws IOException;

    /// Allocates the holes of a range without changing its contents.
    void allocate(long offset, long length) throws IOException;

    /// Returns the space that the disk takes on its host in bytes, or -1 if that is unknown.
    long allocatedBytes();
}
