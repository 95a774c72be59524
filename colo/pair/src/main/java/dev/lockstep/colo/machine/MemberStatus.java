package dev.lockstep.colo.machine;

import java.util.Locale;
import java.util.Optional;

/// One member as a node sees it. Only the primary knows the state of every member.
///
/// @param promotable whether the membership record counts the member as having every acknowledged write
/// @param session the member's session, on the primary
/// @param heardNanos when this node last heard the member
/// @param error why the primary's last session with the member ended or did not begin
public record MemberStatus(
        Member member,
        boolean primary,
        Condition condition,
        boolean promotable,
        Optional<Nonce> session,
        Optional<Long> heardNanos,
        Optional<String> error) {
    /// The error of a member that is not joined, because that would overwrite writes that only it has.
    public static final String DIVERGED =
            "split brain: it has writes that the primary lacks, as after a restore from a snapshot; to overwrite them, run `lockstep colo resync --force` on the primary, or to keep them, run `lockstep colo failover --force` on this member";

    /// How a member's disk relates to the primary's.
    public enum Condition {
        /// It is the primary's disk, or is equal to it and receives every write.
        IN_SYNC,
        /// It is being resynchronised or reconciled.
        SYNCING,
        /// The member has no session.
        DISCONNECTED,
        /// This node is a secondary, and has no session with the member.
        UNKNOWN;

        /// Returns the name used in the status.
        public String label() {
            return name().toLowerCase(Locale.ROOT).replace('_', '-');
        }
    }
}
