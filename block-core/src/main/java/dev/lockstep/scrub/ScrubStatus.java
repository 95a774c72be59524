package dev.lockstep.scrub;

import org.jspecify.annotations.Nullable;

/// The last complete comparison of a disk's copies, by a scrub or by `verify`, and the scrub that is under way.
///
/// @param ageSeconds the time since the last one ended; null if there has been none
/// @param repairedBytes how much it has rewritten
/// @param differingBytes how much is known to be damaged or different, and has not been repaired
/// @param progressBytes the offset that the scrub under way has reached; 0 if there is none
/// @param overdue whether no scrub has ended for two intervals and a day, although one could run
/// @param obstacle why this process does not scrub the disk at present; null if it does
public record ScrubStatus(
        @Nullable Long ageSeconds,
        long repairedBytes,
        long differingBytes,
        long progressBytes,
        boolean overdue,
        @Nullable String obstacle) {}
