package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// The place of a child's image, on this host or on an NBD server: it identifies the image, and holds the quorum's
/// state file beside it. Every call may hang. The site of an export belongs to one connection, and fails after a
/// reconnect. Its `toString()` names the state file.
public interface ImageSite {
    /// What is at a site.
    ///
    /// @param handle equal for two sites only if they are the same storage, unless it is empty
    /// @param holdsState whether the site has a place for a state file, which a block device has not
    /// @param isTransient whether the site's server exits when its clients have gone
    record Report(FileVersion version, String handle, boolean holdsState, boolean isTransient) {
        public static final Report NOTHING = new Report(FileVersion.UNKNOWN, "", false);

        /// Creates the report of a site that outlives its clients.
        public Report(FileVersion version, String handle, boolean holdsState) {
            this(version, handle, holdsState, false);
        }
    }

    /// A remote device whose server may offer the site of its image.
    interface Provider {
        /// Returns the site on the present connection, or null if the server offers none. It does not block.
        @Nullable
        ImageSite site();
    }

    /// Returns what is at the site now.
    ///
    /// @param syncs whether the modification time is made durable first
    Report inspect(boolean syncs) throws IOException;

    /// Opens the state file for reading, without a lock. Returns null if there is none.
    @Nullable
    BlockDevice readState() throws IOException;

    /// Opens the state file for this writer alone. It is created if necessary, and durably allocated with zeroes up
    /// to a size in bytes.
    BlockDevice openState(long bytes) throws IOException;

    /// Opens the state file for the writer with a random ID, which need not wait for its own lost connection.
    default BlockDevice openState(long bytes, int writer) throws IOException {
        return openState(bytes);
    }

    /// Returns how long a client that has the state open must be silent before a server lets another displace it.
    default Duration writerTimeout() {
        return Duration.ofSeconds(3);
    }

    /// Durably deletes the state file, if there is one.
    void deleteState() throws IOException;

    /// Fails if the open state file has been deleted. An export's site does not check that.
    default void checkState() throws IOException {}
}
