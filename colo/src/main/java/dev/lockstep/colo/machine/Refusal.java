package dev.lockstep.colo.machine;

/// Why a node rejects a request of its peer.
///
/// @param code what the peer's state machine decides by
/// @param reason a sentence for the operator of the node that asked
/// @hidden
public record Refusal(Code code, String reason) {
    /// The start of every refusal by a primary. Releases without codes match this text.
    public static final String PRIMARY_PREFIX = "the other side is a primary itself";

    /// The kinds of refusal.
    public enum Code {
        /// The node that was asked is a primary.
        PEER_IS_PRIMARY,
        /// The node that was asked is a primary, and both disks have writes that the other lacks.
        SPLIT_BRAIN,
        /// The request belongs to a session that has ended.
        SESSION_OVER,
        /// The disk of the node that was asked has failed.
        DISK_FAILED,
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
