package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupSearch;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.backup.SiteRestore;
import dev.lockstep.cluster.backup.SiteSelection;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// `backup restore --all` with guests.
@Slow
class SiteRestoreTest {
    private static final List<String> GUESTS = List.of(VM, "vm2");

    /// Backs up and deletes two guests that share an ISO image and are kept apart, and a volume that the second reads.
    /// Returns the names of all volumes.
    private static Set<String> loseSite(GuestSite site) throws IOException, InterruptedException {
        String iso = GuestMediaTest.obtain(site, "tools.iso", GuestMediaTest.digest());
        site.createVolume("data");
        for (String name : GUESTS) {
            Domains domain = site.prepare(name).withDevice(Domains.cdrom(iso, Site.SOCKET));
            if (!name.equals(VM)) {
                domain = domain.withDevice(
                        Domains.disk("vdc", "data", Site.SOCKET).replace("</disk>", "<readonly/></disk>"));
            }
            site.alpha.libvirt().define(domain.xml());
            var _ = site.admit(name);
            CountingGuest _ = site.awaitBoot(name, 1);
            site.write(name, name);
            site.stop(name);
        }
        site.call(GuestCalls.SET, new GuestCalls.Change(VM, 1L, null, List.of("vm2"), null));
        site.call(VolumeCalls.SET, new VolumeCalls.Settings("vm1-vda", null, 500L, null));
        backUpAll(site);
        Set<String> volumes = Set.copyOf(site.volumes());
        deleteAll(site);
        return volumes;
    }

    private static void backUpAll(GuestSite site) throws IOException, InterruptedException {
        GuestCopiesTest.schedule(site, new ScheduleRequest(null, null, 86_400, 9, 0, 0, 0, 0, "UTC", null));
        GuestCopiesTest.backUp(site);
        site.call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.BACKUP, null, null));
        await(() -> GuestCopiesTest.snapshots(site).isEmpty());
    }

    private static void deleteAll(GuestSite site) throws IOException, InterruptedException {
        for (var guest : site.ask(ClusterClient::status).guests()) {
            site.delete(guest.name());
        }
        for (String volume : site.volumes()) {
            site.call(VolumeCalls.DELETE, new VolumeCalls.Delete(volume, true));
        }
        site.awaitHealthy();
    }

    private static Map<String, String> restore(
            GuestSite site, ClusterClient client, Consumer<String> report, String... excluded)
            throws IOException, InterruptedException {
        Location location = Location.parse(site.site.shared().toString(), null);
        return new SiteRestore(client, site.charlie.network(), null, null, report)
                .run(new SiteSelection(location, List.of(excluded), null, null));
    }

    private static void assertRestored(GuestSite site, Set<String> volumes) throws IOException, InterruptedException {
        assertEquals(volumes, site.volumes());
        assertEquals(500, site.ask(it -> it.volume("vm1-vda")).limits().iops());
        assertEquals(1, site.status(VM).policy().startOrder());
        assertEquals(List.of("vm2"), site.status(VM).policy().apartFrom());
        String xml = site.ask(it -> it.call(GuestCalls.DESCRIBE, new GuestCalls.Describe("vm2")))
                .xml();
        assertTrue(xml.contains("tools-") && xml.contains("data"), xml);
        for (String name : GUESTS) {
            assertTrue(site.status(name).isStopped());
            site.start(name);
            site.awaitBoot(name, 2).assertHas(name);
        }
    }

    @Test
    void guests_are_restored_side_by_side_with_their_rules_and_shared_media() throws IOException {
        GuestSite.runEmpty(site -> {
            Set<String> volumes = loseSite(site);
            List<String> lines = new ArrayList<>();
            assertEquals(Map.of(), site.ask(client -> restore(site, client, lines::add)));
            List<String> early = lines.stream()
                    .takeWhile(it -> !it.startsWith("guests/") || !it.contains(": restored"))
                    .toList();
            assertTrue(early.containsAll(List.of("restoring vm1-vda", "restoring vm2-vda")), lines::toString);
            assertRestored(site, volumes);
        });
    }

    private static List<Problem.Severity> restoreProblems(GuestSite site) throws IOException, InterruptedException {
        return site.ask(ClusterClient::status).problems().stream()
                .filter(it -> it.is(ProblemKind.RESTORE))
                .map(Problem::severity)
                .toList();
    }

    private static List<Schedule> snapshotSchedules(GuestSite site) throws IOException, InterruptedException {
        return site.ask(ClusterClient::status).schedules().stream()
                .map(ScheduleStatus::schedule)
                .filter(it -> it.kind().equals(Schedule.SNAPSHOT))
                .toList();
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void schedules_and_settings_return_unless_they_would_affect_other_volumes(boolean hasOthers) throws IOException {
        GuestSite.runEmpty(site -> {
            site.createVolume("data");
            addGuest(site, VM, "root");
            for (ScheduleRequest request : List.of(
                    new ScheduleRequest(null, null, 86_400, 0, 0, 7, 0, 0, "UTC", null),
                    new ScheduleRequest("data", null, 3600, 2, 3, 4, 5, 6, "Europe/Berlin", "02:30"),
                    new ScheduleRequest(null, VM, 7200, 1, 0, 0, 0, 0, "UTC", null))) {
                site.call(
                        ScheduleCalls.SET_SNAPSHOTS, new ScheduleCalls.SetSnapshots(request, request.guest() != null));
            }
            site.call(ClusterCalls.SET, new ClusterCalls.Settings(900L, 0L, 2L << 20, null, false, null));
            List<Schedule> saved = snapshotSchedules(site);
            GuestCopiesTest.schedule(site, new ScheduleRequest(null, null, 86_400, 9, 0, 0, 0, 0, "UTC", null));
            GuestCopiesTest.backUp(site);
            site.call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.BACKUP, null, null));
            site.call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.SNAPSHOT, null, null));
            Time.sleep(Duration.ofSeconds(30));
            deleteAll(site);
            assertEquals(List.of(), snapshotSchedules(site));
            // The operator's scrub rate must stay.
            site.call(ClusterCalls.SET, new ClusterCalls.Settings(600L, 604_800L, 5L << 20, null, true, null));
            if (hasOthers) {
                site.createVolume("other");
            }

            List<String> lines = new ArrayList<>();
            assertEquals(Map.of(), site.ask(client -> restore(site, client, lines::add)));
            assertEquals(
                    saved.stream()
                            .filter(it -> !hasOthers || !it.target().equals(Target.ALL))
                            .toList(),
                    snapshotSchedules(site));
            assertEquals(
                    hasOthers
                            ? new ClusterCalls.Settings(600L, 604_800L, 5L << 20, 0L, true, 600L)
                            : new ClusterCalls.Settings(900L, 0L, 5L << 20, 0L, false, 600L),
                    ClusterCalls.AllSettings.of(site.charlie.catalog()).toRequest());
            for (String command : List.of(
                    "cluster set --replace-after 900 --scrub-interval 0 --rebalance off`",
                    "snapshot schedule set --all --every 86400 --time-zone UTC --keep-daily 7`")) {
                assertTrue(lines.toString().contains(command), lines::toString);
            }
            assertEquals(List.of(Problem.Severity.NOTICE), restoreProblems(site));
            GuestCopiesTest.schedule(site, new ScheduleRequest(null, null, 86_400, 9, 0, 0, 0, 0, "UTC", null));
            await(() -> restoreProblems(site).isEmpty());
        });
    }

    /// The command loses its connection after the service has run a call for the given time.
    @ParameterizedTest
    @CsvSource({
        "volume-create, 2",
        "volume-create, 7",
        "x-host-backup-restore-mark, 2",
        "x-host-backup-restore-mark, 9",
        "volume-end-import, 1",
        "volume-end-import, 4",
        "volume-end-import, 8",
        "guest-create, 1",
        "guest-create, 2",
        "guest-set, 1",
        "volume-set, 1"
    })
    void a_repetition_completes_an_interrupted_restore(String call, int count) throws IOException {
        GuestSite.runEmpty(site -> {
            Set<String> volumes = loseSite(site);
            AtomicInteger left = new AtomicInteger(count);
            Connection real = site.charlie.accept("charlie");
            ClusterClient dying = new ClusterClient((command, arguments, timeout) -> {
                var result = real.execute(command, arguments, timeout);
                if (command.equals(call) && left.decrementAndGet() == 0) {
                    real.close();
                }
                return result;
            });
            Map<String, String> failures = restore(site, dying, _ -> {});
            assertTrue(failures.toString().contains("has ended"), failures::toString);
            assertEquals(List.of(Problem.Severity.WARNING), restoreProblems(site));
            List<String> complete = site.charlie.catalog().volumes().values().stream()
                    .filter(it -> it.origin() == null)
                    .map(it -> it.id())
                    .toList();

            assertEquals(Map.of(), site.ask(client -> restore(site, client, _ -> {})));
            assertTrue(site.ask(ClusterClient::status).volumes().stream()
                    .map(VolumeStatus::id)
                    .toList()
                    .containsAll(complete));
            assertEquals(List.of(Problem.Severity.NOTICE), restoreProblems(site));
            assertRestored(site, volumes);
        });
    }

    @Test
    void another_guest_with_the_same_name_is_not_changed() throws IOException {
        GuestSite.runEmpty(site -> {
            var _ = loseSite(site);
            site.createVolume("other");
            String xml = Domains.of(VM, Site.SOCKET, List.of("other")).xml();
            site.call(GuestCalls.CREATE, new GuestCalls.Create(VM, xml, false, 30, false, 0));
            assertEquals(
                    Set.of("guests/vm1"),
                    site.ask(client -> restore(site, client, _ -> {})).keySet());
            assertEquals(
                    List.of("other"),
                    site.ask(it -> it.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(VM)))
                            .volumes());
            assertEquals(0, site.status(VM).policy().startOrder());
            assertTrue(site.status("vm2").isStopped());
        });
    }

    @Test
    void a_volume_goes_to_the_newest_guest_that_had_it() throws IOException {
        GuestSite.runEmpty(site -> {
            for (String volume : List.of("a", "b", "c")) {
                site.createVolume(volume);
            }
            for (String guest : List.of("partly a b", "renamed b c", "newest b c")) {
                List<String> words = List.of(guest.split(" "));
                String xml = Domains.of(words.getFirst(), Site.SOCKET, words.subList(1, 3))
                        .xml();
                site.call(GuestCalls.CREATE, new GuestCalls.Create(words.getFirst(), xml, false, 30, false, 0));
                backUpAll(site);
                site.call(GuestCalls.REMOVE, new GuestCalls.Remove(words.getFirst(), false, GuestSite.WAIT_SECONDS));
                Time.sleep(Duration.ofSeconds(2));
            }
            backUpAll(site);
            deleteAll(site);

            List<String> lines = new ArrayList<>();
            assertEquals(
                    Set.of("guests/partly"),
                    site.ask(client -> restore(site, client, lines::add)).keySet());
            assertEquals(Set.of("a", "b", "c"), site.volumes());
            assertEquals("newest", site.ask(it -> it.volume("b")).guest());
            assertTrue(lines.contains("guests/renamed: restored with guests/newest"), lines::toString);
            String warning = "warning: volumes/b is restored with guests/newest; .* restore it alone with --force";
            assertTrue(lines.stream().anyMatch(it -> it.matches(warning)), lines::toString);
            assertTrue(restoreAlone(site, "b", true).contains("volumes/b"));
            assertEquals(List.of(Problem.Severity.WARNING), restoreProblems(site));
            try (ClusterClient client = site.charlie.client()) {
                SiteRestore.cancel(client, site.site.shared().toString());
            }
            await(() -> restoreProblems(site).isEmpty());
        });
    }

    private static void addGuest(GuestSite site, String name, String volume) throws IOException, InterruptedException {
        site.createVolume(volume);
        String xml = Domains.of(name, Site.SOCKET, List.of(volume)).xml();
        site.call(GuestCalls.CREATE, new GuestCalls.Create(name, xml, false, 30, false, 0));
    }

    @Test
    void a_deleted_guest_does_not_displace_a_later_volume_with_the_name_of_its_disk() throws IOException {
        GuestSite.runEmpty(site -> {
            addGuest(site, "old1", "db");
            addGuest(site, "old2", "root");
            site.createVolume("spare");
            backUpAll(site);
            deleteAll(site);
            Time.sleep(Duration.ofSeconds(2));
            site.createVolume("db");
            addGuest(site, "new1", "root");
            addGuest(site, "new2", "spare");
            backUpAll(site);
            deleteAll(site);

            assertEquals(
                    Set.of("guests/old1", "guests/old2"),
                    site.ask(client -> restore(site, client, _ -> {})).keySet());
            assertNull(site.ask(it -> it.volume("db")).guest());
            assertEquals("new1", site.ask(it -> it.volume("root")).guest());
            assertEquals("new2", site.ask(it -> it.volume("spare")).guest());
            assertEquals(List.of(Problem.Severity.WARNING), restoreProblems(site));
            assertEquals(Map.of(), site.ask(client -> restore(site, client, _ -> {}, "guests/old1", "guests/old2")));
        });
    }

    /// Runs `backup restore --volume`, and returns its output.
    private static String restoreAlone(GuestSite site, String volume, boolean force)
            throws IOException, InterruptedException {
        List<String> lines = new ArrayList<>();
        try (ClusterClient client = site.charlie.client()) {
            BackupSearch.Match match = new BackupSearch(client.status(), Target.volume(volume), null, null, null)
                    .in(Location.parse(site.site.shared().toString(), null), lines::add);
            try (Repository repository = Repository.open(match.repository(), Repository.Access.READ, null)) {
                new ClusterRestore(client, site.charlie.network(), repository, match.backup(), force, lines::add)
                        .volume(match.backup().disks().getFirst(), volume);
            }
        }
        return String.join("\n", lines);
    }

    @Test
    void the_missing_replicas_are_requested_without_undoing_the_operators_changes() throws IOException {
        GuestSite.runEmpty(site -> {
            site.createVolume("unwanted");
            addGuest(site, VM, "root");
            site.call(GuestCalls.SET, new GuestCalls.Change(VM, 1L, null, null, null));
            site.call(VolumeCalls.SET, new VolumeCalls.Settings("root", null, 500L, null));
            backUpAll(site);
            deleteAll(site);
            site.alpha.occupy(64L << 20);
            await(() -> site.ask(it -> it.planSpace(List.of(new VolumeCalls.Demand("any", 0, 1 << 20, 3)), true))
                    .replicas()
                    .containsValue(2));

            List<String> lines = new ArrayList<>();
            Consumer<String> operator = line -> assertDoesNotThrow(() -> {
                lines.add(line);
                if (line.startsWith("volumes/unwanted: restored")) {
                    site.call(VolumeCalls.DELETE, new VolumeCalls.Delete("unwanted", true));
                } else if (line.startsWith("guests/vm1: restored")) {
                    site.call(GuestCalls.SET, new GuestCalls.Change(VM, 7L, null, null, null));
                    site.call(VolumeCalls.SET, new VolumeCalls.Settings("root", null, 9000L, null));
                }
            });
            assertEquals(Map.of(), site.ask(client -> restore(site, client, operator)));
            assertTrue(lines.toString().contains("root has 2 of its 3 replicas"), lines::toString);
            assertEquals(Set.of("root"), site.volumes());
            assertEquals(7, site.status(VM).policy().startOrder());
            VolumeStatus root = site.ask(it -> it.volume("root"));
            assertEquals(9000, root.limits().iops());
            assertEquals(3, root.replicas());
            assertTrue(Objects.requireNonNull(root.restored()).complete());
            site.alpha.occupy(0);
        });
    }

    @Test
    void a_single_restore_reports_that_it_keeps_the_volume_of_an_interrupted_one() throws IOException {
        GuestSite.runEmpty(site -> {
            site.createVolume("data");
            backUpAll(site);
            deleteAll(site);
            Connection real = site.charlie.accept("charlie");
            ClusterClient dying = new ClusterClient((command, arguments, timeout) -> {
                var result = real.execute(command, arguments, timeout);
                if (command.equals("volume-end-import")) {
                    real.close();
                }
                return result;
            });
            assertEquals(Set.of("volumes/data"), restore(site, dying, _ -> {}).keySet());

            assertTrue(restoreAlone(site, "data", false).contains("data keeps its present data"));
            GuestSite.assertRejected("Pass --force", () -> restoreAlone(site, "data", false));
        });
    }
}
