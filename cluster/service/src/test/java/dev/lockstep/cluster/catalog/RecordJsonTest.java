package dev.lockstep.cluster.catalog;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.node.ObjectNode;

class RecordJsonTest {
    @Test
    void a_membership_record_is_read_with_and_without_its_optional_parts() throws IOException {
        List<Member> members = List.of(new Member("a", "a:1", "a:2"));
        Membership plain = Membership.first("a", members, 0);
        Membership reverting = new Membership(
                1,
                "a",
                members,
                Set.of("a"),
                Set.of(),
                0,
                Set.of(),
                Optional.of(new Membership.Snapshots(1, Optional.of(new Nonce(3, 4)))));
        ObjectNode json = RecordJson.tree(reverting);
        assertEquals(reverting, RecordJson.read(json, Membership.class));
        assertEquals(plain, RecordJson.read(json.without("snapshots"), Membership.class));
        assertEquals(plain, RecordJson.parse(RecordJson.text(plain), Membership.class));
    }
}
