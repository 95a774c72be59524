package dev.lockstep.control.ondemand;

import dev.lockstep.block.IoCall;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Exports.Peer;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Maps export names to the disks of [OnDemandExports]. Its methods may block, and must be thread-safe.
public interface DiskSource {
    /// A disk that need not be open.
    ///
    /// @param key is equal for the connections that share the disk
    /// @param id the disk's name in the monitor and the log
    /// @param opening opens nodes that close with their last user, and returns an edge to them. It may hang
    record Disk(Object key, String id, IoCall<Gate, IOException> opening) {}

    /// Returns the export names that a listing shows.
    List<String> names() throws IOException;

    /// Returns the disk that an export name selects for a client, or null if there is none. Each disk that it returns
    /// is followed by [#leave].
    @Nullable
    Disk find(String name, Peer peer) throws IOException, InterruptedException;

    /// Returns the disks that exist without a client. It may include those that have one.
    default List<Disk> storedDisks() throws IOException {
        return List.of();
    }

    /// Reports that a connection no longer uses its disk.
    ///
    /// @param release lets the disk close. The source runs it once, at the latest in [#close]
    default void leave(Disk disk, Peer peer, Runnable release) {
        release.run();
    }

    /// Releases the disks that wait for their clients to reconnect.
    default void close() {}

    /// The rejection of a client, which receives the message.
    final class Rejection extends IOException {
        private static final long serialVersionUID = 1;

        Rejection(String message) {
            super(message);
        }
    }
}
