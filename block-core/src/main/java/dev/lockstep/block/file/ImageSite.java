package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import java.io.IOException;
import java.time.Duration;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The place of a child's image, on this host or on an NBD server: it identifies the image, and holds the quorum's
/// state file beside it. Every call may hang. The site of an export belongs to one connection, and fails after a
/// reconnect. Its `toString()` names the state file.
public interface ImageSite {
    /// What is at a site.
    ///
    /// @param handle equal for two sites only if they are the same storage, unless it is empty
    record Report(FileVersion version, String handle, Set<Trait> traits) {
        public static final Report NOTHING = new Report(FileVersion.UNKNOWN, "", Set.of());

        public boolean has(Trait trait) {
            return traits.contains(trait);
        }
    }

    /// A property of a site, in the order of the bits in an NBD server's report.
    enum Trait {
        /// It has a place for a state file.
        STATE,
        /// Its server exits when its clients have gone.
        TRANSIENT,
        /// Its state file can hold checksums.
        CHECKSUMS,
        /// Its server encrypts the image, so checksums of the plain text must not be stored.
        ENCRYPTED
    }

    /// An open state file that its server gives to another writer if this one falls silent.
    interface Lease {
        /// Whether the server has responded so recently that it cannot have done that. It does not block.
        boolean isHeld();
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

    /// Returns the part of an open state file that holds the checksums, at a site with [Trait#CHECKSUMS]. It reads as
    /// zeroes where it has not been written, and is closed with that file. It does not block.
    BlockDevice checksumsOf(BlockDevice state);

    /// Returns how long a client that has the state open must be silent before a server lets another displace it.
    default Duration writerTimeout() {
        return Duration.ofSeconds(3);
    }

    /// Durably deletes the state file, if there is one.
    void deleteState() throws IOException;

    /// Fails if the open state file has been deleted. An export's site does not check that.
    default void checkState() throws IOException {}
}
