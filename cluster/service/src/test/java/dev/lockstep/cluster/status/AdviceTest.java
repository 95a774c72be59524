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
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Links;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.ShutdownRecord;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.plan.SpaceGauge;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.integrity.ChecksumWarning;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.nbd.Address;
import dev.lockstep.scrub.ScrubRecord;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.node.ObjectNode;

/// Each test breaks a healthy cluster of the hosts `a` and `b`, which has the volume `vm1` with its primary on `a`.
class AdviceTest {
    private static final long GIB = 1L << 30;
    private static final Presence PRESENT = new Presence(GIB, null, Set.of(), 0);
    private static final Advice RECOVER = Advice.to(Action.RECOVER_CLUSTER);
    private static final Note LOST_DATA =
            Note.of("etcd has lost data").withRemedy("run " + RECOVER.command(), List.of(RECOVER));

    /// The commands in a message, apart from those that only list something.
    private static final Pattern COMMAND = Pattern.compile("`lockstep (?!volume verify vm1`|cluster status)[^`]*`");

    private final CatalogEdit catalog =
            new CatalogEdit().put(new VolumeRecord("vm1", "01", 512, 2, List.of("a", "b"), Set.of(), null, "m"));
    private final Map<String, Presence> leases = new TreeMap<>(Map.of("a", PRESENT, "b", PRESENT));
    private final Map<String, Membership> memberships = new TreeMap<>();
    private final Map<String, ScrubRecord> scrubs = new TreeMap<>();
    private final Map<String, HostReport> reports = new TreeMap<>();
    private @Nullable Note fault;
    private @Nullable ChecksumWarning checksumWarning;
    private VolumeStatus.@Nullable Integrity integrity;

    AdviceTest() {
        register("a", "", HostRecord.Mode.ACTIVE);
        register("b", "", HostRecord.Mode.ACTIVE);
        run(Set.of("a", "b"), List.of(), Map.of());
    }

    private void register(String host, String zone, HostRecord.Mode mode) {
        catalog.put(new HostRecord(host, zone, host + ":1", host + ":2", 0, mode));
    }

    /// @param ahead the hosts that have writes which `a` lacks
    private void run(Set<String> inSync, List<String> ahead, Map<String, HostReport.Progress> resyncs) {
        List<Member> members = List.of(new Member("a", "a:1", "a:2"), new Member("b", "b:1", "b:2"));
        Membership record = new Membership(5, "a", members, inSync, Set.of(), 0, Set.of());
        memberships.put("m", record);
        for (String host : List.of("a", "b")) {
            boolean primary = host.equals("a");
            CopyStatus copy = new CopyStatus(DiskState.CONSISTENT, false, false, false, 3, primary ? ahead : List.of());
            var node = new HostReport.NodeReport(
                    new NodeFacts(primary, record, inSync, 512),
                    false,
                    null,
                    resyncs,
                    copy,
                    primary ? checksumWarning : null);
            var replica = new HostReport.VolumeReport(0, null, null, node, 0L, integrity, null, false, false, null);
            reports.put(host, new HostReport(GIB, GIB, null, Map.of("01", replica), List.of()));
        }
    }

    private void failReplica(String host, long freeBytes, @Nullable String poolFault) {
        var replica = new HostReport.VolumeReport(0, "it has failed", null, null, 0, null, null, false, false, null);
        reports.put(host, new HostReport(GIB, freeBytes, poolFault, Map.of("01", replica), List.of()));
    }

    private void stop(String host) {
        reports.remove(host);
        leases.remove(host);
    }

    private void scrub(long completedMs, long differingBytes) {
        var pass = new ScrubRecord.Pass(512, 0, differingBytes, List.of());
        scrubs.put("m", new ScrubRecord(completedMs, pass, ScrubRecord.Pass.NEW));
    }

    private ClusterStatus status() {
        ClusterView view = new ClusterView(Catalog.EMPTY.with(catalog), leases, memberships, scrubs, fault);
        return new StatusBuilder(view, reports, Address.parse("a:3"), SpaceGauge.NONE)
                .cluster("a", fault, List.of(), List.of(), null, List.of());
    }

    private static List<String> commands(Stream<String> texts) {
        return texts.flatMap(text -> COMMAND.matcher(text).results())
                .map(MatchResult::group)
                .toList();
    }

    /// Checks the choices of a problem, and that its texts name the commands of its advice in their order.
    private void assertAdvises(ProblemKind cause, String... choices) {
        ClusterStatus status = status();
        assertTrue(status.needsAttention());
        Problem problem = status.problems().stream()
                .filter(it -> it.is(cause))
                .findFirst()
                .orElseThrow(() -> new AssertionError(status.problems()));
        List<String> found = new ArrayList<>();
        problem.advice()
                .forEach(choice -> found.add(String.join(
                        ", ",
                        choice.alternatives().stream().map(AdviceTest::describe).toList())));
        assertEquals(List.of(choices), found);
        // The messages describe these actions without their commands.
        Set<Action> implied = Set.of(Action.MOVE_VOLUME, Action.RESUME_HOST, Action.CANCEL_SHUTDOWN);
        assertEquals(
                commands(problem.advice().stream()
                        .flatMap(it -> it.alternatives().stream())
                        .filter(it -> !implied.contains(it.action()))
                        .map(Advice::command)),
                commands(Stream.concat(
                        Stream.of(problem.message()),
                        problem.effects().stream().flatMap(it -> it.details().stream()))));
    }

    private static String describe(Advice advice) {
        List<String> words = new ArrayList<>(List.of(advice.action().toString()));
        Stream.of(advice.volume(), advice.host(), advice.item())
                .flatMap(Stream::ofNullable)
                .forEach(words::add);
        return String.join(" ", words) + (advice.force() ? " forced" : "") + (advice.losesData() ? " losing" : "");
    }

    @Test
    void a_healthy_cluster_has_no_advice() {
        assertFalse(status().needsAttention());
        assertEquals(List.of(), status().problems());
    }

    @Test
    void a_volume_with_three_replicas_reports_that_its_writes_have_one_copy() {
        catalog.put(new VolumeRecord("vm1", "01", 512, 3, List.of("a", "b"), Set.of(), null, "m"));
        assertEquals(
                "2 of 3 replicas are in sync",
                status().volumes().getFirst().notes().getFirst());
        // The primary still writes to a member that this host cannot reach.
        stop("b");
        assertEquals(
                "1 of 3 replicas are in sync",
                status().volumes().getFirst().notes().getFirst());
        run(Set.of("a"), List.of(), Map.of());
        assertEquals(
                "1 of 3 replicas are in sync, and writes are acknowledged with a single copy",
                status().volumes().getFirst().notes().getFirst());
    }

    @Test
    void the_warning_of_a_replicas_checksums_is_a_notice() {
        checksumWarning = new ChecksumWarning("reads are not checked", true);
        run(Set.of("a", "b"), List.of(), Map.of());
        assertFalse(status().needsAttention());
        assertEquals(
                List.of("on a: reads are not checked"),
                status().volumes().getFirst().notes());
        assertEquals(
                "volume vm1 has unchecked data", status().problems().getFirst().message());
    }

    @Test
    void checksums_that_cannot_be_opened_are_not_being_computed() {
        integrity = new VolumeStatus.Integrity(0, List.of(), null, 512, 0);
        for (boolean disabled : List.of(false, true)) {
            checksumWarning = new ChecksumWarning("a warning", disabled);
            run(Set.of("a", "b"), List.of(), Map.of());
            String problems = status().problems().toString();
            assertTrue(problems.contains("on a: a warning"), problems);
            assertEquals(!disabled, problems.contains("checksums are being computed"), problems);
        }
    }

    @Test
    void an_offline_host_is_started_or_removed() {
        run(Set.of("a"), List.of(), Map.of());
        stop("b");
        assertAdvises(ProblemKind.HOST_OFFLINE, "start-host b, remove-host b forced", "wait", "add-host vm1");
    }

    @Test
    void the_host_of_the_only_current_copy_is_not_removed_and_an_outdated_copy_loses_data() {
        run(Set.of("a"), List.of(), Map.of());
        stop("a");
        assertAdvises(
                ProblemKind.HOST_OFFLINE,
                "start-host a",
                "start-host a, recover-volume vm1 b forced losing",
                "add-host vm1");
    }

    @Test
    void a_volume_without_a_usable_copy_is_repaired_or_restored() {
        failReplica("a", GIB, null);
        failReplica("b", GIB, null);
        assertAdvises(ProblemKind.UNAVAILABLE, "repair-replica vm1 a, repair-replica vm1 b, restore-volume vm1 losing");
        assertAdvises(
                ProblemKind.REPLICA,
                "repair-replica vm1 a, move-volume vm1 a",
                "repair-replica vm1 b, move-volume vm1 b");
    }

    @Test
    void a_split_brain_offers_both_copies() {
        run(Set.of("a"), List.of("b"), Map.of());
        assertAdvises(
                ProblemKind.SPLIT_BRAIN, "recover-volume vm1 a forced losing, recover-volume vm1 b forced losing");
    }

    @Test
    void the_cluster_resynchronises_and_stores_a_lost_record_by_itself() {
        memberships.clear();
        assertAdvises(ProblemKind.NO_RECORD, "wait");
        run(Set.of("a"), List.of(), Map.of());
        assertAdvises(ProblemKind.DEGRADED, "wait");
        run(Set.of("a"), List.of(), Map.of("b", new HostReport.Progress(0, 512)));
        assertAdvises(ProblemKind.REBUILDING, "wait");
    }

    @Test
    void a_failed_pool_is_repaired_and_a_full_one_gets_space() {
        run(Set.of("a"), List.of(), Map.of());
        failReplica("b", GIB, "cannot use its pool");
        assertAdvises(ProblemKind.POOL_FAILED, "repair-pool b", "wait", "repair-replica vm1 b, move-volume vm1 b");
        failReplica("b", 0, null);
        assertAdvises(ProblemKind.POOL_FULL, "add-space b", "wait", "add-space b, move-volume vm1 b");
        reports.computeIfPresent("a", (_, it) -> new HostReport(GIB, 0, null, it.volumes(), List.of()));
        assertAdvises(ProblemKind.POOL_FULL, "add-space a", "add-space a, add-space b, use-reserve vm1");
    }

    @Test
    void each_orphan_has_advice_although_the_message_is_abbreviated() {
        reports.computeIfPresent(
                "b", (_, it) -> new HostReport(GIB, GIB, null, it.volumes(), List.of("/1", "/2", "/3", "/4")));
        assertAdvises(
                ProblemKind.ORPHANS,
                Stream.of(1, 2, 3, 4)
                        .map("delete-orphan b /%d losing"::formatted)
                        .toArray(String[]::new));
    }

    @Test
    void broken_links_and_a_missing_lease_name_their_hosts() {
        leases.put("b", PRESENT.withLinks(new Links(Set.of("a"), Set.of("01"), Set.of())));
        assertAdvises(ProblemKind.LINKS, "repair-links a");
        leases.remove("b");
        assertAdvises(ProblemKind.NO_LEASE, "start-etcd b");
    }

    @Test
    void faults_of_placement_are_solved_with_other_hosts() {
        register("a", "z", HostRecord.Mode.ACTIVE);
        register("b", "z", HostRecord.Mode.EVACUATED);
        assertAdvises(ProblemKind.NO_HOST, "resume-host b, add-host vm1");
        assertAdvises(ProblemKind.SHARED_ZONE, "move-volume vm1 b, add-host vm1");
        assertFalse(status().attention().toString().contains("share a zone"));
        register("c", "y", HostRecord.Mode.ACTIVE);
        assertTrue(status().attention().toString().contains("share a zone"));
    }

    @Test
    void a_host_without_a_drive_of_the_volumes_class_is_advised_to_get_one() {
        VolumeRecord volume = new VolumeRecord("vm1", "01", 512, 2, List.of("a"), Set.of(), null, "m");
        catalog.put(volume)
                .put(VolumeSettings.key(volume), new VolumeSettings(0, 0, "", Set.of(), Set.of(), "ssd", null));
        assertAdvises(ProblemKind.NO_HOST, "add-drive vm1 b, add-host vm1");
        assertTrue(status().attention().toString().contains("drive add DIR` there, with --class ssd"));

        register("c", "y", HostRecord.Mode.ACTIVE);
        leases.put("c", PRESENT);
        reports.put("c", new HostReport(GIB, GIB, null, Map.of(), List.of()));
        register("a", "z", HostRecord.Mode.ACTIVE);
        register("b", "z", HostRecord.Mode.ACTIVE);
        assertAdvises(ProblemKind.NO_HOST, "add-drive vm1 c, add-host vm1");
        catalog.put(new HostRecord("b", "x", "b:1", "b:2", volume.sizeBytes() - 1, HostRecord.Mode.ACTIVE));
        assertAdvises(ProblemKind.NO_HOST, "add-drive vm1 c, add-host vm1");
        register("b", "x", HostRecord.Mode.ACTIVE);
        assertAdvises(ProblemKind.NO_HOST, "add-drive vm1 b, add-host vm1");
        leases.remove("b");
        assertAdvises(ProblemKind.NO_HOST, "add-drive vm1 c, add-host vm1");
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_drive_is_advised_in_the_zone_of_the_replica_that_leaves(boolean isEvacuated) {
        VolumeRecord volume = new VolumeRecord("vm1", "01", 512, 2, List.of("a", "b"), Set.of(), null, "m");
        catalog.put(VolumeSettings.key(volume), new VolumeSettings(0, 0, "", Set.of(), Set.of(), "ssd", null));
        register("a", "x", HostRecord.Mode.ACTIVE);
        register("b", "y", isEvacuated ? HostRecord.Mode.EVACUATED : HostRecord.Mode.ACTIVE);
        Map.of("c", "x", "d", "y").forEach((host, zone) -> {
            register(host, zone, HostRecord.Mode.ACTIVE);
            leases.put(host, PRESENT);
            reports.put(host, new HostReport(GIB, GIB, null, Map.of(), List.of()));
        });
        if (!isEvacuated) {
            stop("b");
        }
        String attention = status().attention().toString();
        assertTrue(attention.contains("Mount a drive on d,"), attention);
    }

    @Test
    void the_results_of_a_scrub_have_advice() {
        scrub(1, 0);
        assertAdvises(ProblemKind.SCRUB_OVERDUE, "raise-scrub-rate");
        scrub(1, 512);
        assertAdvises(ProblemKind.DIFFERENCE, "repair-volume vm1 losing");
        run(Set.of("a"), List.of(), Map.of());
        assertAdvises(ProblemKind.DIFFERENCE, "wait, keep-one-replica vm1 losing");
    }

    @Test
    void lost_blocks_come_from_an_absent_host_a_backup_or_a_snapshot() {
        run(Set.of("a"), List.of(), Map.of());
        stop("b");
        var lost = new VolumeStatus.Integrity(512, List.of(new Side.Range(0, 512)), "vm1@old", 512, 1);
        var node = Objects.requireNonNull(
                        Objects.requireNonNull(reports.get("a")).volumes().get("01"))
                .node();
        reports.put(
                "a",
                new HostReport(
                        GIB,
                        GIB,
                        null,
                        Map.of(
                                "01",
                                new HostReport.VolumeReport(0, null, null, node, 0L, lost, null, false, false, null)),
                        List.of()));
        assertAdvises(
                ProblemKind.LOST_BLOCKS,
                "start-host b, restore-blocks vm1 IMAGE losing, restore-blocks vm1 vm1@old losing, zero-blocks vm1 losing");
        assertTrue(status().problems().toString().contains("keep what the image on a has there"));
        assertTrue(status().problems().toString().contains("waiting until most replicas are in sync"));
        assertAdvises(ProblemKind.HOST_OFFLINE, "start-host b", "wait", "add-host vm1");
    }

    @Test
    void repairs_need_attention_only_if_they_are_many_and_recent() {
        RepairRecord old = new RepairRecord(500, 500, 9, 1);
        catalog.put(RepairRecord.key("a"), old)
                .put(RepairRecord.key("b"), old.acknowledged().plus(1));
        assertFalse(status().needsAttention());
        catalog.put(RepairRecord.key("b"), new RepairRecord(9, 9, 9, 1).plus(1));
        assertEquals(ProblemKind.FAILING_DRIVE, status().problems().getFirst().cause());
    }

    @Test
    void repairs_count_for_each_drive_and_their_warning_ends_with_its_removal() {
        DriveRecord first = new DriveRecord(DriveRecord.FIRST, "b", "/pool", "", false);
        DriveRecord second = new DriveRecord("d2", "b", "/srv/d2", "", false);
        RepairRecord some = new RepairRecord(0, 0, 0, 0).plus(60);
        List.of(first, second).forEach(it -> catalog.put(it.key(), it).put(RepairRecord.key(it), some));
        assertFalse(status().needsAttention());
        catalog.put(RepairRecord.key(second), some.plus(60));
        assertTrue(status().attention().getFirst().contains("the drive /srv/d2 of host b keeps failing: 120"));
        catalog.delete(second.key());
        assertFalse(status().needsAttention());
        assertEquals(180, status().hosts().get(1).repairedBlocks());
    }

    @Test
    void a_shutdown_is_completed_or_cancelled_and_an_invalid_key_is_corrected() {
        catalog.put(ShutdownRecord.KEY, new ShutdownRecord(Set.of("a"), false)).put("hosts/c", "{");
        assertAdvises(ProblemKind.SHUTDOWN, "complete-shutdown, cancel-shutdown");
        assertAdvises(ProblemKind.CATALOG, "correct-catalog hosts/c");
    }

    @Test
    void the_recovery_of_etcd_is_forced_only_if_a_pool_cannot_be_read() {
        fault = LOST_DATA;
        assertAdvises(ProblemKind.CLUSTER_UNAVAILABLE, "recover-cluster");
        assertTrue(status().attention().getFirst().contains("; on a host whose pool has the catalog, run"));
        catalog.put("head", "1 0a").put(new ClusterSettings("0b", 60, 2));
        assertAdvises(ProblemKind.CLUSTER_UNAVAILABLE, "recover-cluster");
        reports.remove("b");
        assertAdvises(ProblemKind.CLUSTER_UNAVAILABLE, "start-host b, recover-cluster forced losing");
        assertEquals(
                "etcd has lost data; first bring back the service and the pool of b. If that is impossible, run `lockstep cluster recover --force`",
                status().fault());
    }

    @Test
    void the_status_of_a_later_release_is_readable() throws IOException {
        stop("b");
        ClusterStatus status = status();
        ObjectNode json = RecordJson.tree(status);
        assertEquals(status, RecordJson.read(json, ClusterStatus.class));
        assertEquals("host-offline", json.at("/problems/0/cause").asString());
        assertEquals("in-sync", json.at("/volumes/0/members/0/state").asString());
        List<Problem.Choice> other = List.of(new Problem.Choice(List.of(Advice.OTHER)));

        json.withObject("/problems/0").put("cause", "new");
        json.withObject("/volumes/0").put("health", "new");
        json.withObject("/volumes/0/members/0").put("state", "new");
        ClusterStatus read = RecordJson.read(json, ClusterStatus.class);
        assertEquals(ProblemKind.OTHER, read.problems().getFirst().cause());
        assertEquals(
                VolumeStatus.Replica.State.UNKNOWN,
                read.volumes().getFirst().members().getFirst().state());
        assertEquals(VolumeStatus.Health.UNKNOWN, read.volumes().getFirst().health());

        json.withObject("/problems/0")
                .putArray("advice")
                .addObject()
                .putArray("alternatives")
                .addObject()
                .put("action", "new");
        assertEquals(
                other,
                RecordJson.read(json, ClusterStatus.class).problems().getFirst().advice());
    }

    @Test
    void a_note_is_a_string_in_json() throws IOException {
        assertEquals(LOST_DATA.text(), RecordJson.value(LOST_DATA).stringValue(null));
        Note[] read = RecordJson.read(RecordJson.value(List.of(LOST_DATA)), Note[].class);
        assertEquals(List.of(Note.of(LOST_DATA.text(), Advice.OTHER)), List.of(read));
    }
}
