package dev.lockstep.cluster.service;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.nbd.Address;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;

class StatusBuilderTest {
    private static final VolumeRecord VOLUME =
            new VolumeRecord("vm1", "01", 512, 2, List.of("a", "b"), Set.of(), null, "m");

    private static Membership record(long version, String primary, Set<String> inSync) {
        List<Member> members = List.of(new Member("a", "a:1", "a:2"), new Member("b", "b:1", "b:2"));
        return new Membership(version, primary, members, inSync, Set.of(), 0, Set.of());
    }

    /// Returns the status if only `a` responds, and reports that it is the primary of version 5.
    private static VolumeStatus status(Membership stored) {
        NodeFacts facts = new NodeFacts(true, record(5, "a", Set.of("a", "b")), Set.of("a"), 512);
        HostReport.VolumeReport replica = new HostReport.VolumeReport(
                0, null, null, new HostReport.NodeReport(facts, false, null, Map.of(), null));
        ClusterView view = new ClusterView(
                Catalog.EMPTY.with(new CatalogEdit().put(VOLUME)), Map.of(), Map.of("m", stored), Map.of(), null);
        HostReport report = new HostReport(0, 0, null, Map.of("01", replica), List.of());
        return new StatusBuilder(view, Map.of("a", report), Address.parse("a:3")).volume(VOLUME);
    }

    @Test
    void a_primary_that_has_been_replaced_unawares_is_not_in_sync() {
        VolumeStatus replaced = status(record(6, "b", Set.of("b")));
        assertEquals(VolumeStatus.Health.UNAVAILABLE, replaced.health());
        assertEquals(0, replaced.inSync());
    }

    @Test
    void a_primary_counts_despite_its_own_newer_record_or_a_restored_one() {
        assertEquals("a", status(record(6, "a", Set.of("a"))).primary());
        assertEquals("a", status(record(4, "b", Set.of("b"))).primary());
    }
}
