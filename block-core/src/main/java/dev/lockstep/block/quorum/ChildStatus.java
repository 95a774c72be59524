package dev.lockstep.block.quorum;

import org.jspecify.annotations.Nullable;
/// What a quorum knows about a child.
///
/// @param child a placeholder outside the graph while the child cannot be opened
/// @param name its file name or URI
/// @param replaces the name of the child whose place it takes once it has been filled, or null
/// @param isMember whether it counts for the threshold, which a child that is still being added does not
/// @param admission the name of the rule that has last decided on the child; null if it has not been open
/// @param faults the requests since the start that it failed, or in which it returned wrong data
/// @param damagedBytes the bytes that are outdated, or were wrong or unreadable and have not been repaired
/// @param outdatedBytes the bytes in which it may have missed a write
/// @param repairedBytes the bytes since the start that were rewritten with the data of the other children
/// @param isOnlyUnverified whether it is being compared, and no fault, difference or missed write is known
/// @param problem the cause and the remedy; null if the child is healthy

public record ChildStatus(
        QuorumChild child,
        String name,
        State state,
        @Nullable String replaces,
        boolean isMember,
        @Nullable String admission,
        long faults,
        long damagedBytes,
        long outdatedBytes,
        long repairedBytes,
        boolean isOnlyUnverified,
        @Nullable String problem) {
    /// The condition of a child. The last one that applies is reported.
    public enum State {
        /// It has every write.
        IN_SYNC,
        /// It is a COLO replica, which the quorum writes but neither reads nor tracks.
        WRITE_ONLY,
        /// It is still being compared, after an interrupted write.
        RECONCILING,
        /// It has returned wrong data, or could not be read.
        DAMAGED,
        /// It may have missed writes, and has no vote there.
        OUTDATED,
        /// It fails requests.
        FAILED,
        /// It is missing, hangs or may be another disk, and receives no requests.
        OFFLINE
    }
}
