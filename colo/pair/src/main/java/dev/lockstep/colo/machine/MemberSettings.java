package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Optional;

/// What a node's configuration says about the members of its volume.
///
/// @param self the node's name; empty in a pair
/// @param members all members, until there is a membership record. A pair has the peer here, if it can become a member
/// @param minReplicas the value for the record while this node is the primary; 0 to leave it
public record MemberSettings(Optional<String> self, List<Member> members, int minReplicas) {
    /// The settings of a pair that cannot gain members.
    public static final MemberSettings NONE = new MemberSettings(Optional.empty(), List.of(), 0);

    public MemberSettings {
        members = List.copyOf(members);
    }
}
