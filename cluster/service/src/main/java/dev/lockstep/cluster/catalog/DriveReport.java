package dev.lockstep.cluster.catalog;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// What a host has found out about one of its drives.
///
/// @param totalBytes the size of its file system; 0 if that is unknown
/// @param freeBytes exact in a host's report. In a [Presence] it is within about 10 %, and 0 if the drive can take no
///     new replicas
/// @param fault the cause and the remedy; null if the state [State#isUsable]
public record DriveReport(
        String path,
        State state,
        long totalBytes,
        long freeBytes,
        @Nullable String fault) {
    public enum State {
        OK,
        /// Only its reserve is left.
        FULL,
        /// Its directory cannot be read, or does not have this drive.
        MISSING,
        /// It does not respond.
        HUNG,
        /// It cannot be written to.
        @JsonEnumDefaultValue
        FAILED;

        public boolean isUsable() {
            return this == OK || this == FULL;
        }

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }
}
