package dev.lockstep.cluster.volume;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.volume.DeletionRule.Disposal;
import dev.lockstep.cluster.volume.DeletionRule.Finding;
import dev.lockstep.cluster.volume.DeletionRule.Ground;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

/// Asks about the copy on `c`, of a volume whose primary is `a`.
class DeletionRuleTest {
    private static final CopyStatus INTACT = new CopyStatus(DiskState.UP_TO_DATE, false, false, false, 1, List.of());
    private static final List<String> ALL = List.of("a", "b", "c");
    private static final Set<String> OTHERS = Set.of("a", "b");

    private int replicas = 2;
    private List<String> members = ALL;
    private Set<String> recorded = Set.copyOf(ALL);
    private Set<String> connected = recorded;
    private boolean recordLost;
    private CopyStatus primaryCopy = INTACT;

    /// The hosts that respond.
    private final Map<String, VolumeStatus.Integrity> hosts =
            new TreeMap<>(Map.of("a", losing(), "b", losing(), "c", losing()));

    private static VolumeStatus.Integrity losing(long... blocks) {
        return new VolumeStatus.Integrity(
                4096L * blocks.length,
                Arrays.stream(blocks)
                        .mapToObj(it -> new Side.Range(it * 4096, 4096))
                        .toList(),
                null,
                0,
                0);
    }

    private DeletionRule rule() {
        VolumeRecord volume = new VolumeRecord("vm1", "01", 1 << 20, replicas, ALL, Set.of(), null, "m");
        Membership record = new Membership(
                1,
                "a",
                members.stream().map(it -> new Member(it, it + ":1", it + ":2")).toList(),
                recorded,
                Set.of(),
                0,
                Set.of());
        CatalogEdit edit = new CatalogEdit().put(volume);
        ALL.forEach(it -> edit.put(new HostRecord(it, "", it + ":1", it + ":2", 0, HostRecord.Mode.ACTIVE)));
        Map<String, HostReport> reports = new TreeMap<>();
        Map<String, Presence> leases = new TreeMap<>();
        hosts.forEach((host, integrity) -> {
            var node = new HostReport.NodeReport(
                    new NodeFacts(host.equals("a"), record, connected, 1 << 20),
                    false,
                    null,
                    Map.of(),
                    host.equals("a") ? primaryCopy : INTACT,
                    null);
            var replica = new HostReport.VolumeReport(0, null, null, node, 0L, integrity, null, false, false, null);
            reports.put(host, new HostReport(0, 0, null, Map.of("01", replica), List.of()));
            leases.put(host, new Presence(0, null, Set.of(), 0));
        });
        return new DeletionRule(
                new ClusterView(
                        Catalog.EMPTY.with(edit), leases, recordLost ? Map.of() : Map.of("m", record), Map.of(), null),
                volume,
                reports);
    }

    private void assertGround(@Nullable Ground expected, Disposal disposal, Finding finding) {
        assertEquals(
                Optional.ofNullable(expected),
                rule().objection("c", disposal, finding, Copies::objection).map(DeletionRule.Objection::ground),
                disposal.toString());
    }

    private void assertAll(@Nullable Ground expected, Finding finding) {
        EnumSet.complementOf(EnumSet.of(Disposal.SUPERSEDE)).forEach(it -> assertGround(expected, it, finding));
    }

    private void dismiss() {
        members = List.of("a", "b");
        recorded = OTHERS;
        connected = OTHERS;
    }

    @Test
    void a_member_in_sync_leaves_after_a_comparison_and_is_deleted_after_it_has_left() {
        assertGround(Ground.UNCOMPARED, Disposal.DISMISS, Finding.NONE);
        assertGround(null, Disposal.DISMISS, Finding.EQUAL);
        assertGround(Ground.REDUNDANCY, Disposal.DELETE, Finding.NONE);
        dismiss();
        assertAll(null, Finding.NONE);
        assertAll(Ground.DATA, Finding.DIVERGED);
        recordLost = true;
        assertAll(Ground.REDUNDANCY, Finding.EQUAL);
    }

    @Test
    void no_path_gives_up_a_copy_that_may_have_a_lost_block() {
        dismiss();
        OTHERS.forEach(it -> hosts.put(it, losing(3, 7)));
        hosts.remove("c");
        assertAll(Ground.DATA, Finding.EQUAL);
        hosts.put("c", losing(3, 9));
        assertAll(Ground.DATA, Finding.EQUAL);
        hosts.put("c", losing(3, 7, 9));
        assertAll(null, Finding.EQUAL);
    }

    @Test
    void an_old_copy_on_another_drive_stays_until_the_new_one_is_in_sync_and_no_block_is_lost() {
        connected = OTHERS;
        assertGround(Ground.REDUNDANCY, Disposal.SUPERSEDE, Finding.NONE);
        connected = Set.of("a", "c");
        assertGround(null, Disposal.SUPERSEDE, Finding.EQUAL);
        connected = Set.copyOf(ALL);
        assertGround(Ground.UNCOMPARED, Disposal.SUPERSEDE, Finding.NONE);
        assertGround(null, Disposal.SUPERSEDE, Finding.EQUAL);
        assertGround(Ground.DATA, Disposal.SUPERSEDE, Finding.DIVERGED);
        ALL.forEach(it -> hosts.put(it, losing(3)));
        assertGround(Ground.DATA, Disposal.SUPERSEDE, Finding.NONE);
    }

    @Test
    void only_unchecked_replicas_are_compared_before_a_copy() {
        assertEquals(Optional.empty(), rule().objectionToCopying(Finding.NONE));
        hosts.put("b", new VolumeStatus.Integrity(0, List.of(), null, 4096, 0));
        assertEquals(
                Ground.UNCOMPARED,
                rule().objectionToCopying(Finding.NONE).orElseThrow().ground());
        assertEquals(Optional.empty(), rule().objectionToCopying(Finding.EQUAL));
    }

    @Test
    void one_of_three_replicas_is_rebuilt_only_while_the_other_two_are_in_sync() {
        replicas = 3;
        connected = OTHERS;
        assertGround(Ground.REDUNDANCY, Disposal.REBUILD, Finding.NONE);
        recorded = OTHERS;
        assertGround(null, Disposal.REBUILD, Finding.NONE);
        connected = Set.of("a");
        assertGround(Ground.REDUNDANCY, Disposal.REBUILD, Finding.NONE);
    }

    @Test
    void one_of_two_replicas_is_rebuilt_once_the_primary_has_continued_without_it_and_is_verified() {
        members = List.of("a", "c");
        recorded = Set.of("a", "c");
        connected = Set.of("a");
        assertGround(Ground.REDUNDANCY, Disposal.REBUILD, Finding.NONE);
        recorded = connected;
        assertGround(Ground.UNCOMPARED, Disposal.REBUILD, Finding.NONE);
        assertGround(null, Disposal.REBUILD, Finding.EQUAL);
    }

    @Test
    void the_last_host_whose_replica_works_is_not_removed() {
        hosts.remove("a");
        assertGround(null, Disposal.ABANDON, Finding.NONE);
        hosts.remove("b");
        assertGround(Ground.REDUNDANCY, Disposal.ABANDON, Finding.NONE);
        assertEquals(Optional.empty(), rule().objection("b", Disposal.ABANDON, Finding.NONE, Copies::objection));
    }

    @Test
    void the_host_of_the_last_copy_is_not_removed_in_favour_of_a_damaged_primary() {
        recorded = Set.of("a", "c");
        hosts.remove("c");
        assertGround(null, Disposal.ABANDON, Finding.NONE);
        primaryCopy = new CopyStatus(DiskState.FAILED, true, false, false, 1, List.of());
        assertGround(Ground.REDUNDANCY, Disposal.ABANDON, Finding.NONE);
    }
}
