package dev.lockstep.cluster.volume;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;

class DiagnosisTest {
    private static final List<String> HOSTS = List.of("a", "b", "c");
    private static final VolumeRecord VOLUME = new VolumeRecord("vm1", "01", 512, 3, HOSTS, Set.of(), null, "m");
    private static final Membership RECORD = record(5, Set.of("a", "b"));

    private final Map<String, HostReport> reports = new HashMap<>();
    private final Map<String, Presence> leases = new HashMap<>();

    private static Membership record(long version, Set<String> inSync) {
        List<Member> members =
                HOSTS.stream().map(it -> new Member(it, it + ":1", it + ":2")).toList();
        return new Membership(version, "a", members, inSync, Set.of(), 0, Set.of());
    }

    private static CopyStatus copy(DiskState disk, boolean crashed, long stamp, String... lacksWritesOf) {
        return new CopyStatus(disk, false, crashed, false, stamp, List.of(lacksWritesOf));
    }

    private void respond(String host, HostReport.VolumeReport replica) {
        reports.put(host, new HostReport(0, 0, null, Map.of("01", replica), List.of()));
        leases.put(host, new Presence(0, null, Set.of(), 0));
    }

    private void run(String host, CopyStatus copy) {
        NodeFacts facts = new NodeFacts(false, RECORD, Set.of(), 512);
        respond(
                host,
                new HostReport.VolumeReport(
                        0,
                        null,
                        null,
                        new HostReport.NodeReport(facts, false, "a reason", Map.of(), copy, null),
                        0,
                        null,
                        null,
                        false,
                        false,
                        null));
    }

    private String explain(Membership stored) {
        CatalogEdit edit = new CatalogEdit().put(VOLUME);
        HOSTS.forEach(it -> edit.put(new HostRecord(it, "", it + ":1", it + ":2", 0, HostRecord.Mode.ACTIVE)));
        ClusterView view = new ClusterView(Catalog.EMPTY.with(edit), leases, Map.of("m", stored), Map.of(), null);
        return new Diagnosis(view, VOLUME, reports).explain(null).text();
    }

    private void assertExplains(String... parts) {
        String text = explain(RECORD);
        List.of(parts).forEach(part -> assertTrue(text.contains(part), text));
    }

    @Test
    void a_crashed_copy_of_the_set_needs_no_force_and_precedes_an_outdated_one() {
        run("b", copy(DiskState.CONSISTENT, true, 3));
        run("c", copy(DiskState.CONSISTENT, false, 3));
        assertEquals(
                "it is unavailable: a is offline; the copy on c is outdated; it waits for a reason. Bring back a. If that is impossible,"
                        + " run `lockstep volume recover vm1 --from b`, which may lose the writes that were not flushed before its crash",
                explain(RECORD));
    }

    @Test
    void the_more_recent_copy_precedes_a_clean_one() {
        run("a", copy(DiskState.CONSISTENT, false, 3));
        run("b", copy(DiskState.CONSISTENT, true, 9));
        assertExplains("--from b`");
    }

    @Test
    void a_copy_with_newer_writes_precedes_a_restored_one_of_the_set() {
        run("b", copy(DiskState.CONSISTENT, true, 3, "c"));
        run("c", copy(DiskState.OUTDATED, false, 9));
        assertExplains("on c is diverged", "--from c --force`");
    }

    @Test
    void an_outdated_copy_precedes_a_damaged_and_an_inconsistent_one() {
        run("a", new CopyStatus(DiskState.INCONSISTENT, true, true, false, 9, List.of()));
        run("b", copy(DiskState.INCONSISTENT, false, 9));
        run("c", copy(DiskState.OUTDATED, false, 3));
        assertExplains("on a is damaged", "on b is inconsistent", "--from c --force`");
    }

    @Test
    void a_half_built_copy_is_not_advised_while_a_complete_one_is_offline_or_has_failed() {
        run("c", copy(DiskState.INCONSISTENT, false, 9));
        assertFalse(explain(RECORD).contains("--from"));
        respond("a", new HostReport.VolumeReport(0, "a fault", null, null, 0, null, null, false, false, null));
        assertExplains("Bring back a and b");
        assertFalse(explain(RECORD).contains("--from"));
    }

    @Test
    void an_image_without_state_is_saved_unless_another_copy_is_current() {
        respond("a", new HostReport.VolumeReport(0, null, null, null, 0L, null, "/pool/disk.raw", false, false, null));
        assertExplains("a has an image, but has lost its state files", "on a, copy /pool/disk.raw", "with -f raw");
        run("c", copy(DiskState.OUTDATED, false, 3));
        assertExplains("before you delete this one or run `lockstep volume recover vm1 --from c --force`");
        run("b", copy(DiskState.CONSISTENT, false, 3));
        assertFalse(explain(RECORD).contains("disk.raw"));
    }

    @Test
    void a_restored_record_needs_force_while_a_member_of_the_set_is_missing() {
        run("b", copy(DiskState.CONSISTENT, false, 3));
        run("c", copy(DiskState.CONSISTENT, false, 3));
        String text = explain(record(4, Set.copyOf(HOSTS)));
        assertTrue(text.contains("on c may be outdated; etcd has lost its membership record"), text);
        assertTrue(text.endsWith("--from b --force`, which may lose the writes that only a may have"), text);
    }

    @Test
    void no_command_is_advised_for_copies_that_cannot_be_promoted() {
        respond("a", new HostReport.VolumeReport(0, "a fault", null, null, 0, null, null, false, false, null));
        run("b", copy(DiskState.CONSISTENT, false, 3));
        leases.remove("b");
        respond("c", new HostReport.VolumeReport(0, null, null, null, 0, null, null, false, false, null));
        assertExplains("a has a replica that has failed", "b has no lease", "c has no data", "Bring back a and b");
        assertFalse(explain(RECORD).contains("`"));
    }

    @Test
    void no_promotion_is_advised_while_only_this_host_has_lost_the_primary() {
        run("b", new CopyStatus(DiskState.UP_TO_DATE, false, false, true, 3, List.of()));
        assertExplains("its primary a does not respond to this host");
        assertFalse(explain(RECORD).contains("`"));
    }

    @Test
    void no_loss_is_advised_while_a_replica_waits_for_its_start() {
        respond("a", new HostReport.VolumeReport(0, null, null, null, 0L, null, null, false, true, null));
        assertTrue(explain(RECORD).endsWith("Wait until its replicas have started"));
        run("c", copy(DiskState.OUTDATED, false, 3));
        assertExplains("a is starting its replicas");
        assertFalse(explain(RECORD).contains("--from"));
    }
}
