package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.state.LocalSite;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// Opens one child of a quorum, at the start and again after a failure. One thread at a time opens or closes it.
public interface ChildSource {
    /// Returns the file name or the URI by which the operator knows the child.
    String name();

    /// Returns the file or block device that holds the child, or null if it is elsewhere.
    @Nullable
    Path file();

    /// Whether the name leads to the same storage in a later process, which that of a disk in memory does not.
    default boolean hasLastingName() {
        return file() != null;
    }

    /// Returns a text from which a later process can open the child, in any working directory. It has no secret, and
    /// is empty if that is not possible. It does not block.
    default String definition() {
        return "";
    }

    /// Returns the source to use in the place of this one, which has not been opened, for the child with a
    /// [#definition].
    default ChildSource redefine(String definition) throws BlockException {
        throw new BlockException(BlockException.Kind.UNSUPPORTED, "cannot open the successor of " + name());
    }

    /// Returns a further source of the same quorum, while that is being opened, for the child with a [#definition].
    default ChildSource sibling(String definition) throws BlockException {
        throw new BlockException(BlockException.Kind.UNSUPPORTED, "cannot open the successor of " + name());
    }

    /// Opens the child, after closing it if it is open. The call may hang.
    OpenChild open() throws BlockException;

    /// Returns what identifies the child and holds its state, or null if nothing does. An export must be open.
    default @Nullable ImageSite site() {
        Path file = file();
        if (file != null) {
            return LocalSite.of(file);
        }
        return !isWindow() && remote() instanceof ImageSite.Provider server ? server.site() : null;
    }

    /// Whether the open child has an image format, which may write when it is closed.
    default boolean hasFormat() {
        return false;
    }

    /// Closes the child, without waiting for requests that hang.
    ///
    /// @return false if its format may still write to the file
    boolean close() throws BlockException;

    /// Closes the child if [#open] can open it again, so that another program can lock it.
    default void release() throws BlockException {}

    /// Whether the child may be overwritten whatever it holds, because a program has handed it over.
    default boolean isOwned() {
        return false;
    }

    /// Whether the child is defined as a COLO replica, which is known even while it cannot be opened.
    default boolean isReplica() {
        return false;
    }

    /// Whether the open child encrypts its data, so that checksums of the plain text would leak it.
    default boolean isEncrypted() {
        return false;
    }

    /// Returns the file that ends with the encrypted sectors of the open child, or null unless that is a LUKS image.
    default @Nullable Gate encryptedFile() {
        return null;
    }

    /// Whether the open child is only a part of its file or export, which may hold another child too.
    default boolean isWindow() {
        return false;
    }

    /// Returns the remote device that holds the open child, or null.
    default @Nullable Abortable remote() {
        return null;
    }

    /// Keeps an export below the child's format from reconnecting to another image, to which the format would
    /// apply its cached tables. The export then fails permanently.
    ///
    /// @return whether there is such an export, and it reconnects
    default boolean pinExport(ChildIo io, Voter voter, FileVersion image) throws BlockException {
        return false;
    }

    /// Fails if the open child's size follows that of another quorum, which cannot shrink.
    default void checkShrinkable() throws BlockException {}

    /// Takes the place of a child that has been closed.
    default void succeed(ChildSource previous) {}
}
