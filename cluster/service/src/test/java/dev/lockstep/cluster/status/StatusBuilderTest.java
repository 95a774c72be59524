package dev.lockstep.cluster.status;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.plan.SpaceGauge;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.nbd.Address;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;

class StatusBuilderTest {
    private static final CopyStatus COPY = new CopyStatus(DiskState.UP_TO_DATE, false, false, false, 1, List.of());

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
                0,
                null,
                null,
                new HostReport.NodeReport(facts, false, null, Map.of(), COPY, null),
                0,
                null,
                null,
                false,
                false,
                null);
        ClusterView view = new ClusterView(
                Catalog.EMPTY.with(new CatalogEdit().put(VOLUME)), Map.of(), Map.of("m", stored), Map.of(), null);
        HostReport report = new HostReport(0, 0, null, Map.of("01", replica), List.of());
        return new StatusBuilder(view, Map.of("a", report), Address.parse("a:3"), SpaceGauge.NONE).volume(VOLUME);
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

    /// Returns the status of volumes on `a` and `b`, if `b` is offline. `a` has a client of each, and suspends
    /// the writes of the first ten.
    private static ClusterStatus withoutB(int volumes, List<GuestStatus> guests) {
        Catalog catalog = Catalog.EMPTY;
        for (String host : List.of("a", "b")) {
            catalog = catalog.with(new CatalogEdit()
                    .put(new HostRecord(host, "", host + ":1", host + ":2", 0, HostRecord.Mode.ACTIVE)));
        }
        Membership membership = record(5, "a", Set.of("a"));
        Map<String, HostReport.VolumeReport> replicas = new HashMap<>();
        CatalogEdit edit = new CatalogEdit();
        for (int number = 0; number < volumes; number++) {
            String id = "%04d".formatted(number);
            edit.put(new VolumeRecord("vm" + id, id, 512, 2, List.of("a", "b"), Set.of(), null, "m"));
            NodeFacts facts = new NodeFacts(true, membership, Set.of("a"), 512);
            replicas.put(
                    id,
                    new HostReport.VolumeReport(
                            1,
                            null,
                            null,
                            new HostReport.NodeReport(facts, number < 10, "vm" + id, Map.of(), COPY, null),
                            0,
                            null,
                            null,
                            false,
                            false,
                            null));
        }
        ClusterView view = new ClusterView(
                catalog.with(edit),
                Map.of("a", new Presence(0, null, Set.of(), 0)),
                Map.of("m", membership),
                Map.of(),
                null);
        HostReport report = new HostReport(0, 0, null, replicas, List.of("/pool/stray"));
        return new StatusBuilder(view, Map.of("a", report), Address.parse("a:3"), SpaceGauge.NONE)
                .cluster(
                        "a",
                        null,
                        guests,
                        List.of(),
                        null,
                        List.of(Problem.notice(ProblemKind.KEY, Note.ofText("a hint"))));
    }

    @Test
    void a_lost_host_is_one_problem_however_many_volumes_it_has() {
        GuestStatus guest = new GuestStatus(
                "web",
                GuestStatus.State.LOST,
                GuestStatus.State.RUNNING,
                "b",
                null,
                List.of("vm0500"),
                30,
                null,
                null,
                null,
                List.of(
                        Advice.to(Action.START_HOST).onHost("b").note("its host b is offline"),
                        Note.of("a remark").asNotice()));
        ClusterStatus status = withoutB(1000, List.of(guest));
        assertEquals(
                List.of("critical host-offline", "warning orphans", "notice guest-notice", "notice key"),
                status.problems().stream()
                        .map(it -> it.severity() + " " + it.cause())
                        .toList());
        List<Problem.Effect> effects = status.problems().getFirst().effects();
        assertEquals(
                List.of(
                        "10 volumes are unavailable",
                        "guest web is lost",
                        "990 volumes are degraded",
                        "1000 volumes cannot be rebuilt"),
                effects.stream().map(Problem.Effect::summary).toList());
        assertTrue(effects.stream().allMatch(it -> it.details().size() == 1), effects::toString);
        // The released list keeps each note.
        assertTrue(status.attention().contains("volume vm0999: 1 of 2 replicas are in sync"));
        assertFalse(status.attention().contains("a hint"));
        assertFalse(status.attention().contains("guest web: a remark"));
    }
}
