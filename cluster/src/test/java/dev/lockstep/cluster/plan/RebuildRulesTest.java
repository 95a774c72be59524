package dev.lockstep.cluster.plan;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

class RebuildRulesTest {
    /// Whether the host b may give up its replica, according to the primary a.
    private static boolean canSpare(List<String> hosts, Set<String> recorded, Set<String> connected) {
        VolumeRecord volume = new VolumeRecord("vm1", "id", 512, hosts.size(), hosts, Set.of(), null, "members");
        List<Member> members =
                hosts.stream().map(it -> new Member(it, it + ":1", it + ":2")).toList();
        Membership membership = new Membership(1, "a", members, recorded, Set.of(), 0, Set.of());
        return RebuildRules.hasEnoughCopies("b", volume, new NodeFacts(true, membership, connected, 512));
    }

    @Test
    void one_of_three_replicas_is_given_up_only_while_the_other_two_are_in_sync() {
        List<String> hosts = List.of("a", "b", "c");
        assertTrue(canSpare(hosts, Set.of("a", "c"), Set.of("a", "c")));
        assertFalse(canSpare(hosts, Set.of("a", "c"), Set.of("a")));
        assertFalse(canSpare(hosts, Set.of("a", "b", "c"), Set.of("a", "c")));
    }

    @Test
    void one_of_two_replicas_is_given_up_once_the_primary_has_continued_without_it() {
        assertTrue(canSpare(List.of("a", "b"), Set.of("a"), Set.of("a")));
        assertFalse(canSpare(List.of("a", "b"), Set.of("a", "b"), Set.of("a")));
    }
}
