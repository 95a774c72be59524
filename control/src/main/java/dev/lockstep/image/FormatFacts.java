package dev.lockstep.image;

import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import java.util.List;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// What an image of a format says of itself.
public sealed interface FormatFacts permits LuksFacts, OverlayFacts, QcowFacts, QedFacts, TableFacts {
    /// The length of the guest's disk.
    long bytes();

    /// The length of its clusters, or 0 if it has none.
    default int clusterBytes() {
        return 0;
    }

    /// The backing file's name as it is recorded, or null.
    default @Nullable String backingFile() {
        return null;
    }

    /// Its format, if that is recorded.
    default @Nullable String backingFormat() {
        return null;
    }

    /// Whether it was not closed properly.
    default boolean isDirty() {
        return false;
    }

    /// Whether its guest's data is encrypted.
    default boolean isEncrypted() {
        return false;
    }

    /// Its internal snapshots.
    default List<SnapshotEntry> snapshots() {
        return List.of();
    }

    /// Where the state of a machine would be stored, or 0.
    default long stateOffset() {
        return 0;
    }

    /// What only this format has, with the names of QEMU's schema, or null.
    @Nullable
    ObjectNode specific();

    /// Adds what is known to an `ImageInfo`.
    ///
    /// @param format its name
    /// @param full what the recorded name of its backing file means
    default void addTo(ObjectNode facts, String format, UnaryOperator<String> full) {
        facts.put("dirty-flag", isDirty());
        if (isEncrypted()) {
            facts.put("encrypted", true);
        }
        if (clusterBytes() > 0) {
            facts.put("cluster-size", clusterBytes());
        }
        String backing = backingFile();
        if (backing != null) {
            facts.put("backing-filename", backing);
            facts.put("full-backing-filename", full.apply(backing));
            if (backingFormat() != null) {
                facts.put("backing-filename-format", backingFormat());
            }
        }
        if (!snapshots().isEmpty()) {
            facts.set("snapshots", QcowFacts.snapshotFacts(snapshots()));
        }
        ObjectNode specific = specific();
        if (specific != null) {
            facts.putObject("format-specific").put("type", format).set("data", specific);
        }
    }
}
