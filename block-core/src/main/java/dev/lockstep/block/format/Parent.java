package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.DiskFormat.Parts;
import dev.lockstep.block.graph.Gate;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The parent that a differencing image records.
///
/// @param name its path, relative to the child's directory; empty if the child does not record it
/// @param idName the format's term for the ID, for error messages
/// @param ids the IDs that the parent may have; empty if the child records none
@SuppressWarnings("InvalidBlockTag")
public record Parent(String name, String idName, List<String> ids) {
    /// Reads the ID of an image.
    @FunctionalInterface
    public interface IdReader {
        /// Returns the ID in the notation of [Parent#ids].
        String read(HostFile file) throws BlockException;
    }

    /// Opens the parent and verifies its ID. A backing image in another format has no ID, and is
    /// accepted, because only the user can have specified it.
    ///
    /// @param format the name of the child's format
    /// @return null if the user has disabled the backing image
    public @Nullable Gate open(Parts parts, String format, IdReader reader) throws BlockException {
        if (name.isEmpty() && parts.needsBackingName()) {
            throw new BlockException(
                    Kind.CORRUPT,
                    "%s: the image depends on a parent but does not record its name; specify the parent with the option 'backing'"
                            .formatted(parts.file().description()));
        }
        Gate parent = parts.backing(name, format);
        Gate file = parent == null ? null : parts.fileOf(parent, format);
        if (file != null) {
            verify(parts, file.description(), reader.read(HostFile.ofData(file)));
        }
        return parent;
    }

    /// Fails unless `id` is one that the child records.
    ///
    /// @param found identifies the image that has this ID, for the error message
    public void verify(Parts parts, String found, String id) throws BlockException {
        if (!ids.isEmpty() && !ids.contains(id)) {
            throw new BlockException(
                    Kind.CORRUPT,
                    ("%s: its parent %s is a different image or has been modified: its %s is %s, not %s. Restore the"
                                    + " original parent, or see \"Parent images\" in docs/images.md")
                            .formatted(parts.file().description(), found, idName, id, ids.getFirst()));
        }
    }
}
