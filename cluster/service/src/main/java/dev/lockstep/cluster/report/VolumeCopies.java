package dev.lockstep.cluster.report;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import java.util.List;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// What each copy of a volume has, for an operator who chooses one. `RecordJson.tree` gives its JSON form.
///
/// @param health as in the volume's status
/// @param best the host of the copy that loses least; null if none can be chosen
/// @param notes as in the volume's status
public record VolumeCopies(
        String name, VolumeStatus.Health health, @Nullable String best, List<Copy> copies, List<String> notes) {
    /// The data of a copy in one word, from the best to the worst.
    public enum Data {
        /// It is in the in-sync set, so it has every flushed write.
        CURRENT,
        /// It is not in the set, but has writes that a copy in the set lacks, as after a restore from a snapshot.
        DIVERGED,
        /// It is consistent, but the volume has continued without it.
        OUTDATED,
        /// Its image shows signs of damage.
        DAMAGED,
        /// Its resync has not ended.
        INCONSISTENT,
        /// It has never received data, or has yet to start.
        EMPTY,
        /// Its host does not report on it, or a later release reports a state that this one lacks.
        @JsonEnumDefaultValue
        UNKNOWN;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /// One copy.
    ///
    /// @param reachable whether its host responds
    /// @param inSyncSet whether the newest known membership record has it in the in-sync set
    /// @param data `current`, `diverged`, `outdated`, `damaged`, `inconsistent`, `empty` or `unknown`
    /// @param crashed whether it may have lost unflushed writes since it was last in sync; null if unknown
    /// @param stamp how recent it is: a copy that is behind by more than 1 has missed writes; null if unknown
    /// @param obstacle why it cannot be chosen; null if it can
    /// @param loss what choosing it may lose; null for nothing, or if it cannot be chosen
    /// @param needsForce whether that loss may include flushed writes
    public record Copy(
            String host,
            boolean reachable,
            boolean inSyncSet,
            Data data,
            @Nullable Boolean crashed,
            @Nullable Long stamp,
            @Nullable String obstacle,
            @Nullable String loss,
            boolean needsForce) {}
}
