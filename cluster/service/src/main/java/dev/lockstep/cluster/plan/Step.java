package dev.lockstep.cluster.plan;

import dev.lockstep.colo.machine.Member;
import java.util.List;

/// An idempotent command for the local replica of a volume.
public sealed interface Step {
    /// Claims the primary role without force, which the node rejects unless it has every acknowledged write.
    record Promote() implements Step {}

    record Grow(long sizeBytes) implements Step {}

    /// Sets how many replicas a write needs; 0 for the default of the members.
    record SetMinimum(int count) implements Step {}

    /// Stores the addresses that the members' hosts have in the catalog.
    record SetAddresses(List<Member> members) implements Step {}

    record AddMember(String host) implements Step {}

    record RemoveMember(String host) implements Step {}

    record Switchover(String host) implements Step {}
}
