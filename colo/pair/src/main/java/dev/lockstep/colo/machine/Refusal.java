package dev.lockstep.colo.machine;

/// Why a node rejects a request of its peer or an operator, or ends a session.
///
/// @param code what programs decide by
/// @param reason a sentence for the operator of the node that asked
public record Refusal(Code code, String reason) {
    /// The start of every refusal by a primary.
    public static final String PRIMARY_PREFIX = "the other side is a primary itself";

    /// The kinds of refusal. A peer treats a code that it does not know as [#OTHER].
    public enum Code {
        /// The node that was asked is a primary.
        PEER_IS_PRIMARY,
        /// The node that was asked is a primary, and both disks have writes that the other lacks.
        SPLIT_BRAIN,
        /// The request belongs to a session that has ended.
        SESSION_OVER,
        /// The disk of the node that was asked has failed.
        DISK_FAILED,
        /// A member has writes that the primary lacks, and so is not overwritten. It is never sent to a peer.
        DIVERGED,
        /// A snapshot has to wait for another one. It is never sent to a peer.
        SNAPSHOT_IN_PROGRESS,
        /// A revert has to wait for the end of the clients. It is never sent to a peer.
        HAS_CLIENTS,
        /// Any other reason.
        OTHER
    }

    /// Returns a refusal with the code [Code#OTHER].
    public static Refusal of(String reason) {
        return new Refusal(Code.OTHER, reason);
    }

    /// Whether the node that refused is a primary.
    public boolean isFromPrimary() {
        return code == Code.PEER_IS_PRIMARY || code == Code.SPLIT_BRAIN;
    }
}
