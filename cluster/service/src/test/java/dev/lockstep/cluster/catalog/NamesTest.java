package dev.lockstep.cluster.catalog;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/// The longest names, and the names that are derived from them.
class NamesTest {
    private static HostRecord host(String name, int index) {
        String address = "[%s%04d]".formatted("ffff:".repeat(7), index);
        return new HostRecord(name, "", address + ":10900", address + ":10901", 0, HostRecord.Mode.ACTIVE);
    }

    @Test
    void a_replica_can_move_among_the_most_hosts_with_the_longest_names() {
        List<Member> members = IntStream.rangeClosed(0, Membership.MEMBERS_MAX)
                .mapToObj(index -> host(index + "h.".repeat(126), index).toMember())
                .toList();
        String first = members.getFirst().name();
        Membership largest = Membership.first(first, members, 0)
                .setting(0, Set.of(first, members.getLast().name()))
                .with(new Membership.Snapshots(Long.MAX_VALUE, Optional.of(new Nonce(-1, -1))));
        assertEquals(largest, Membership.parse(largest.format()));
        assertThrows(IllegalArgumentException.class, () -> host("h".repeat(254), 0));
    }

    @Test
    void the_volumes_of_similar_guests_have_valid_and_different_names() {
        assertEquals("101", Definition.volumePrefix("101"));
        String guest = "customer database ".repeat(4);
        String prefix = Definition.volumePrefix(guest + 1);
        Set<String> volumes = Set.of(prefix + "-nvram-12", prefix + "-vda", "1".repeat(63), "1".repeat(62) + "2");
        Definition original = new Definition(guest + 1, "", "", 0, volumes, 30, Set.of());

        Set<String> all = new HashSet<>(volumes);
        all.addAll(original.volumesOfCopy(guest + 2).values());
        all.addAll(original.volumesOfCopy("-").values());

        assertEquals(3 * volumes.size(), all.size(), all::toString);
        all.forEach(Names::checkVolume);
    }
}
