package dev.lockstep.control.ondemand;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Maps export names to the disks of [OnDemandExports]. Its methods may block, and must be thread-safe.
///
/// @hidden
public interface DiskSource {
    /// A disk that need not be open.
    ///
    /// @param key is equal for the connections that share the disk
    /// @param id the disk's name in the monitor and the log
    /// @param opening opens nodes that close with their last user, and returns an edge to them. It may hang
    /// @hidden
    record Disk(Object key, String id, FileCalls.Call<Gate, IOException> opening) {}

    /// Returns the export names that a listing shows.
    List<String> names() throws IOException;

    /// Returns the disk that an export name selects for a client, or null if there is none.
    @Nullable
    Disk find(String name, String client) throws IOException;
}
