package dev.lockstep.image;

import dev.lockstep.block.Urls;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import java.util.List;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// The metadata of an image, as `img info` and QMP report it.
public sealed interface FormatFacts permits LuksFacts, OverlayFacts, QcowFacts, QedFacts, TableFacts {
    /// Returns the virtual size in bytes.
    long bytes();

    /// Returns the cluster size in bytes, or 0 if the format has no clusters.
    default int clusterBytes() {
        return 0;
    }

    /// The backing file's name as it is recorded, or null.
    default @Nullable String backingFile() {
        return null;
    }

    /// Returns the recorded backing format, or null.
    default @Nullable String backingFormat() {
        return null;
    }

    /// Returns whether the image was not closed cleanly.
    default boolean isDirty() {
        return false;
    }

    /// Returns whether the data is encrypted.
    default boolean isEncrypted() {
        return false;
    }

    /// Returns the internal snapshots.
    default List<SnapshotEntry> snapshots() {
        return List.of();
    }

    /// Returns the offset of the VM state, or 0.
    default long stateOffset() {
        return 0;
    }

    /// Returns the format-specific fields of QEMU's schema, or null.
    @Nullable
    ObjectNode specific();

    /// Adds the metadata to an `ImageInfo`.
    ///
    /// @param format the format's name
    /// @param full resolves the recorded backing file name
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
            facts.put("backing-filename", Urls.redact(backing));
            facts.put("full-backing-filename", Urls.redact(full.apply(backing)));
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
