package dev.lockstep.cluster.etcd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.HostRecord.Mode;
import dev.lockstep.cluster.etcd.EtcdProbe.Findings;
import dev.lockstep.cluster.etcd.EtcdProbe.Member;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class EtcdAssessmentTest {
    private static final long QUOTA_BYTES = 100 << 20;

    /// The hosts are `h1` to `h4`, and `h2` has a mode.
    private static EtcdAssessment assess(Mode second, long sizeBytes, Member... members) {
        CatalogEdit edit = new CatalogEdit();
        for (int host = 1; host <= 4; host++) {
            String ip = "127.0.0." + host;
            edit.put(new HostRecord("h" + host, "", ip + ":1", ip + ":2", 0, host == 2 ? second : Mode.ACTIVE));
        }
        ClusterView view = new ClusterView(Catalog.EMPTY.with(edit), Map.of(), Map.of(), Map.of(), null);
        return new EtcdAssessment(view, new Findings(List.of(members), List.of(), sizeBytes, QUOTA_BYTES), true);
    }

    private static Member member(int host, boolean online) {
        return new Member("a" + host, "127.0.0.%d:2379".formatted(host), online, online, host == 1, false);
    }

    @Test
    void a_drain_needs_a_majority_on_the_other_active_hosts() {
        Member[] all = {member(1, true), member(2, true), member(3, true)};
        assertEquals(Optional.empty(), assess(Mode.ACTIVE, 0, all).drainObstacle("h1"));
        assertFalse(assess(Mode.ACTIVE, 0, all).health().dependsOn("h1"));
        assertTrue(
                assess(Mode.DRAINED, 0, all).drainObstacle("h1").orElseThrow().endsWith("resume h2"));

        EtcdAssessment reduced = assess(Mode.ACTIVE, 0, member(1, true), member(2, true), member(3, false));
        assertTrue(reduced.drainObstacle("h1").orElseThrow().endsWith("bring back etcd on h3"));
        assertEquals(
                List.of(
                        Advice.to(Action.START_ETCD).onHost("h3"),
                        Advice.to(Action.ADD_ETCD).onHost("h3")),
                reduced.health().warnings().getFirst().advice());
        assertEquals(Optional.empty(), reduced.drainObstacle("h3"));
        assertEquals(Optional.empty(), reduced.drainObstacle("h4"));
    }

    @Test
    void a_lost_majority_is_started_or_else_rebuilt() {
        Member survivor = new Member("a1", "127.0.0.1:2379", true, false, false, false);
        String fault = String.valueOf(assess(Mode.ACTIVE, 0, survivor, member(2, false), member(3, false))
                .fault());
        assertTrue(fault.contains("Start the others") && fault.contains("`lockstep cluster recover`"), fault);
    }

    @Test
    void a_single_member_is_stated_and_a_filling_database_is_a_warning() {
        EtcdAssessment single = assess(Mode.ACTIVE, QUOTA_BYTES / 2, member(1, true));
        assertEquals(List.of(), single.health().warnings());
        assertTrue(single.health().summary().startsWith("1 member, survives no loss"));
        assertEquals(Optional.empty(), single.drainObstacle("h1"));
        assertTrue(single.health().dependsOn("h1"));
        assertFalse(single.health().dependsOn("h2"));

        EtcdHealth filling = assess(Mode.ACTIVE, 80 << 20, member(1, true)).health();
        assertTrue(filling.writable());
        assertTrue(filling.warnings().getFirst().text().contains("of its quota"), filling::toString);
    }
}
