package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import org.jspecify.annotations.Nullable;

/// An image whose backing file can be changed. The caller ensures that no request is in flight.
public interface Layer {
    /// Durably records a different backing file. The open backing image does not change.
    ///
    /// @param name the name to record, or null for none
    /// @param format its format, or null to leave it to probing
    /// @throws BlockException if the name cannot be recorded
    void changeBacking(@Nullable String name, @Nullable String format) throws BlockException;

    /// Deallocates all clusters, so that every read goes to the backing image. After a crash, each
    /// cluster is either unchanged or deallocated. Until the next flush, a crash may leak their space.
    ///
    /// @throws BlockException if the image cannot be emptied
    void makeEmpty() throws BlockException;

    /// Whether [#makeEmpty] would neither write nor sync, because the file maps nothing yet.
    default boolean emptiesInMemory() {
        return false;
    }

    /// Returns the unit of allocation in bytes. A write to a part of it hides the backing image in all of it.
    default int clusterBytes() {
        return 1;
    }
}
