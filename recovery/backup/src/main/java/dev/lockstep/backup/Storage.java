package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The files of a repository. `toString` returns their location.
///
/// There is one writer at a time, which renews a lease. Another writer takes over when the lease has expired. Safety
/// does not depend on that timing: once [#lock] has returned, no earlier writer can replace the manifest, and none
/// deletes anything that this writer needs.
interface Storage extends Closeable {
    /// How long a writer that has stopped renewing its lease blocks others.
    Duration LEASE = Duration.ofSeconds(30);

    /// Acquires the access, or throws a [RepositoryBusyException].
    void lock(Repository.Access access) throws IOException;

    /// Returns the stored manifest, or null if there is none. This needs no lock.
    @Nullable
    Manifest readManifest() throws IOException;

    /// Throws if the manifest on the drive differs from a cached one that [#readManifest] returns.
    default void verifyManifest() throws IOException {}

    /// Returns the space for new images in bytes, or `Long.MAX_VALUE` if no limit is known.
    default long freeBytes() {
        return Long.MAX_VALUE;
    }

    /// Replaces the manifest atomically and durably. After a failure it may be the old or the new one.
    void writeManifest(Manifest manifest) throws IOException;

    /// Returns the names of all files, sorted.
    List<String> names() throws IOException;

    /// Returns whether an image can be replaced. If not, a new image gets its final name at once, so the manifest must
    /// list it as garbage beforehand.
    boolean replacesImages();

    /// Returns the length of a listed image.
    ///
    /// @throws NoSuchFileException if it is missing
    long length(Manifest manifest, String file) throws IOException;

    /// Opens an image read-only, whether or not the manifest lists it.
    BlockDevice open(Manifest manifest, String file) throws IOException;

    /// Returns a message if an existing image must be retrieved from an archive before it can be read, else null.
    default @Nullable String archived(String file) throws IOException {
        return null;
    }

    /// Returns the local copies of remote images, or null if the images are local.
    default @Nullable Downloads downloads() {
        return null;
    }

    /// Keeps an image readable until the result is closed, even after [#close] and a prune. An open file does that by
    /// itself.
    default Closeable hold(String file) {
        return () -> {};
    }

    /// Starts a new image.
    ///
    /// @param bytesMax an upper bound of its length
    Upload create(Manifest manifest, String file, long bytesMax) throws IOException;

    /// Completes or undoes an unfinished commit, and deletes the manifest's garbage and the temporary files.
    ///
    /// @param manifest the stored manifest
    /// @return the garbage that remains, because another command is reading it or it may not be deleted
    List<String> cleanUp(Manifest manifest) throws IOException;

    /// Returns why the last [#cleanUp] was not allowed to delete some garbage, or null.
    default @Nullable String deletionFailure() {
        return null;
    }

    /// Returns whether an image that this writer has deleted still takes space as an older version.
    default boolean keepsVersions() {
        return false;
    }

    /// Returns whether a merge would now take space without freeing any, because a command is reading.
    default boolean postponesMerges() throws IOException {
        return false;
    }

    /// Removes the backups that `next` lacks and deletes their images, if that is the only way to store `next`. Returns
    /// whether it has deleted them.
    ///
    /// @param failure why the manifest could not be stored
    default boolean makeSpace(IOException failure, Manifest manifest, Manifest next) throws IOException {
        return false;
    }

    /// Returns whether a local file belongs to the repository, or is an image of another.
    default boolean contains(Path file) throws IOException {
        return false;
    }

    /// Releases the lock. Open images stay readable.
    @Override
    void close() throws IOException;
}
