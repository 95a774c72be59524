package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupCalls;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.backup.Destination;
import dev.lockstep.cluster.backup.SourceIds;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.GuestHandover;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.Test;

/// The snapshots, clones and backups of a guest.
@Slow
class GuestCopiesTest {
    private static final SnapshotCalls.Revert REVERT = new SnapshotCalls.Revert("vm1@good", true, false, null);

    /// Takes a quiesced snapshot of the word `good`, and then stores `mistake`.
    private static void snapshotAndChange(GuestSite site) throws IOException, InterruptedException {
        site.write(VM, "good");
        site.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of(REVERT.name()), true, true, false));
        assertFalse(site.guest(VM).instance().isFrozen());
        site.write(VM, "mistake");
    }

    @Test
    void a_revert_restores_the_firmware_state_and_the_definition_and_discards_saved_memory() throws IOException {
        GuestSite.run(site -> {
            snapshotAndChange(site);
            site.alpha.libvirt().edit(VM, xml -> xml.replace("<os>", "<title>mistake</title><os>"));
            assertRejected("lockstep guest stop", () -> site.call(SnapshotCalls.REVERT, REVERT));
            site.guest(VM).instance().save();
            site.awaitStatus(VM, GuestStatus::isStopped);

            site.call(SnapshotCalls.REVERT, REVERT);
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("good");
            assertFalse(site.guest(VM).instance().definition().xml().contains("mistake"));
        });
    }

    @Test
    void an_import_or_an_edit_directly_after_a_revert_begins_with_the_reverted_definition() throws IOException {
        GuestSite.run(site -> {
            snapshotAndChange(site);
            site.alpha.libvirt().edit(VM, xml -> xml.replace("<os>", "<title>mistake</title><os>"));
            site.stop(VM);
            site.alpha.libvirt().setAvailable(false);
            site.call(SnapshotCalls.REVERT, REVERT);
            // The pauses between the host's attempts grow meanwhile.
            Time.sleep(Duration.ofSeconds(20));
            site.alpha.libvirt().setAvailable(true);
            try (ClusterClient client = site.alpha.client()) {
                var _ = client.call(GuestCalls.IMPORT_CHECK, new GuestCalls.ImportCheck(VM, null, false));
            }
            assertFalse(site.alpha.libvirt().definition(VM).orElseThrow().contains("mistake"));
        });
    }

    @Test
    void each_return_to_an_earlier_state_has_a_new_generation_id() throws IOException {
        GuestSite.run(site -> {
            site.alpha
                    .libvirt()
                    .edit(VM, xml -> xml.replace("<os>", "<genid>%s</genid><os>".formatted(new UUID(1, 1))));
            snapshotAndChange(site);
            schedule(site, 86_400);
            Set<String> seen = new HashSet<>(Set.of(new UUID(1, 1).toString()));
            for (Task.Action step : List.<Task.Action>of(
                    () -> site.call(SnapshotCalls.REVERT, REVERT),
                    () -> site.call(SnapshotCalls.REVERT, REVERT),
                    () -> site.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert("vm1-vda@good", false, false, null)),
                    () -> restore(site, true),
                    () -> restoreFirstDisk(site))) {
                site.stop(VM);
                step.run();
                site.start(VM);
                String xml = site.site
                        .hypervisors()
                        .instances()
                        .getFirst()
                        .definition()
                        .xml();
                assertTrue(seen.add(xml.substring(xml.indexOf("<genid>") + 7, xml.indexOf("</genid>"))), xml);
            }
        });
    }

    private static void restoreFirstDisk(GuestSite site) throws IOException, InterruptedException {
        try (Repository repository = open(site);
                ClusterClient client = site.charlie.client()) {
            Manifest.Backup last = repository.manifest().backups().getLast();
            Manifest.Disk disk = last.disks().getFirst();
            new ClusterRestore(client, site.charlie.network(), repository, last, true, _ -> {})
                    .volume(disk, disk.name());
        }
    }

    @Test
    void another_host_completes_the_revert_of_a_guest() throws IOException {
        GuestSite.run(site -> {
            snapshotAndChange(site);
            site.stop(VM);
            // Its host dies when it has stored the request, and before it has reverted a volume.
            site.site.setInterceptor((host, _, _) -> {
                if (!host.catalog().entries(Catalog.GUEST_REVERTS).isEmpty()) {
                    site.site.setInterceptor((_, _, _) -> {});
                    site.alpha.kill();
                }
            });
            try (ClusterClient client = site.alpha.client()) {
                assertThrows(IOException.class, () -> client.call(SnapshotCalls.REVERT, REVERT));
            }
            assertTrue(site.ask(ClusterClient::status).attention().toString().contains("being reverted"));
            assertRejected("being reverted", () -> site.start(VM));
            await(() -> site.bravo.isServing()
                    && site.bravo.catalog().entries(Catalog.GUEST_REVERTS).isEmpty());
            site.alpha.start();
            site.awaitHealthy();
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("good");
        });
    }

    @Test
    void a_guest_is_added_cloned_and_restored_while_a_host_is_away() throws IOException {
        GuestSite.runEmpty(site -> {
            site.bravo.powerOff();
            site.add(VM);
            snapshotAndChange(site);
            schedule(site, 86_400);
            site.call(GuestCalls.CLONE, new GuestCalls.CloneGuest("vm2", REVERT.name()));
            site.start("vm2");
            site.awaitBoot("vm2", 1).assertHas("good");

            site.stop(VM);
            site.delete(VM);
            restore(site, false);
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("mistake");
            site.bravo.start();
            site.awaitHealthy();
            site.ask(ClusterClient::status).volumes().forEach(it -> assertEquals(3, it.inSync(), it.name()));
        });
    }

    @Test
    void a_clone_has_the_disks_and_the_firmware_state_of_its_snapshot() throws IOException {
        GuestSite.run(site -> {
            snapshotAndChange(site);
            site.call(GuestCalls.CLONE, new GuestCalls.CloneGuest("vm2", REVERT.name()));
            site.start("vm2");
            CountingGuest clone = site.awaitBoot("vm2", 1);
            clone.assertHas("good");
            assertNotEquals(site.guest(VM).instance().uuid(), clone.instance().uuid());

            site.write("vm2", "clone");
            site.awaitBoot(VM, 1).assertHas("mistake");
        });
    }

    @Test
    void a_schedule_that_is_set_directly_after_a_start_of_all_hosts_runs() throws IOException {
        GuestSite.run(site -> {
            site.site.hosts().forEach(SimulatedHost::kill);
            Time.sleep(Duration.ofSeconds(20));
            site.site.hosts().forEach(SimulatedHost::start);
            site.charlie.awaitStart();
            schedule(site, 20);
        });
    }

    @Test
    void a_backup_schedule_continues_after_a_failover() throws IOException {
        GuestSite.run(site -> {
            schedule(site, 20);
            site.alpha.powerOff();
            CountingGuest _ = site.awaitBoot(VM, 2);
            int before = backups(site).size();
            await(() -> backups(site).size() > before);
            site.alpha.start();
        });
    }

    @Test
    void only_a_forced_restore_replaces_a_guest_and_only_a_stopped_one() throws IOException {
        GuestSite.run(site -> {
            site.write(VM, "backup");
            schedule(site, 86_400);
            site.write(VM, "later");
            assertRejected("Pass --force", () -> restore(site, false));
            assertRejected("lockstep guest stop", () -> restore(site, true));

            site.call(GuestCalls.STOP, new GuestCalls.Stop(VM, true, GuestSite.WAIT_SECONDS));
            assertRejected("holds the UEFI variables", () -> restoreDisk(site, "vm1-vda", "vm1-nvram"));
            assertRejected("holds the TPM state", () -> restoreDisk(site, "vm1-nvram", "vm1-tpm"));
            restoreDisk(site, "vm1-tpm", "vm1-tpm");
            restore(site, true);
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("backup");
        });
    }

    @Test
    void a_guest_is_restored_while_its_host_is_dead() throws IOException {
        GuestSite.run(site -> {
            site.write(VM, "backup");
            schedule(site, 86_400);
            site.write(VM, "later");
            site.stop(VM);
            site.alpha.powerOff();
            restore(site, true);
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("backup");
            site.alpha.start();
        });
    }

    @Test
    void a_restored_guest_has_its_settings_although_a_host_is_dead() throws IOException {
        GuestSite.run(site -> {
            site.call(GuestCalls.SET, new GuestCalls.Change(VM, 3L, 7L, null, List.of("alpha", "bravo")));
            site.call(VolumeCalls.SET, new VolumeCalls.Settings("vm1-vda", null, 500L, 2L << 20));
            site.call(SnapshotCalls.LIMIT, new SnapshotCalls.Limit("vm1-vda", 5L, null));
            var limits = site.ask(it -> it.volume("vm1-vda")).limits();
            schedule(site, 86_400);
            site.stop(VM);
            site.call(GuestCalls.REMOVE, new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS));
            site.call(VolumeCalls.DELETE, new VolumeCalls.Delete("vm1-vda", false));
            site.alpha.powerOff();
            restore(site, true);
            site.alpha.start();
            await(() -> site.ask(it -> it.volume("vm1-vda")).settled());
            assertEquals(3, site.ask(it -> it.volume("vm1-vda")).replicas());
            assertEquals(
                    new GuestPolicy(3, 7, List.of(), List.of("alpha", "bravo")),
                    site.status(VM).policy());
            Catalog catalog = site.charlie.catalog();
            assertEquals(new SnapshotLimits(5, 0), SnapshotLimits.of(catalog, catalog.select("vm1-vda")));
            assertEquals(limits, site.ask(it -> it.volume("vm1-vda")).limits());
        });
    }

    @Test
    void the_retention_of_snapshots_follows_a_volume_into_its_guest_and_spares_a_namesake() throws IOException {
        GuestSite.runEmpty(site -> {
            String xml = site.prepare(VM).xml();
            site.call(
                    ScheduleCalls.SET_SNAPSHOTS,
                    new ScheduleCalls.SetSnapshots(
                            new ScheduleRequest(null, null, 86_400, 1, 0, 0, 0, 0, "UTC", null), false));
            await(() -> snapshots(site).size() == 4);
            site.call(GuestCalls.CREATE, new GuestCalls.Create(VM, xml, false, 30, false, 0));
            await(() -> snapshots(site).stream().allMatch(it -> it.guest() != null));
            List<Snapshot> first = snapshots(site);

            site.call(GuestCalls.REMOVE, new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS));
            String namesake = GuestDefinitions.copy(site.prepare("vm2").xml(), Site.SOCKET, VM, Map.of(), true);
            site.call(GuestCalls.CREATE, new GuestCalls.Create(VM, namesake, false, 30, false, 0));
            await(() -> snapshots(site).stream().anyMatch(it -> it.guest() != null && !first.contains(it)));
            GuestSite.assertHolds(Duration.ofSeconds(3), () -> snapshots(site).containsAll(first));
            site.call(GuestCalls.REMOVE, new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS));
        });
    }

    @Test
    void the_retention_of_backups_follows_a_volume_into_its_guest_and_spares_a_namesake() throws IOException {
        GuestSite.runEmpty(site -> {
            String xml = site.prepare(VM).xml();
            schedule(site, new ScheduleRequest(null, null, 86_400, 2, 0, 0, 0, 0, "UTC", null));
            backUp(site);
            backUp(site);
            Location former = Location.parse(site.site.shared() + "/volumes/vm1-vda", null);
            site.call(GuestCalls.CREATE, new GuestCalls.Create(VM, xml, false, 30, false, 0));
            await(() -> Repository.readManifest(former).backups().size() == 1);

            Path image = site.site.shared().resolve("guests/vm1").resolve(Manifest.fileName(1, "vm1-vda"));
            byte[] bytes = Files.readAllBytes(image);
            bytes[bytes.length - 1] ^= 1;
            Files.write(image, bytes);
            backUp(site);
            assertEquals(1, Repository.readManifest(former).backups().size(), "damaged backups displace nothing");
            backUp(site);
            assertEquals(List.of(), Repository.readManifest(former).backups());

            ScheduleRequest own = new ScheduleRequest(null, VM, 86_400, 1, 0, 0, 0, 0, "UTC", null);
            schedule(site, own);
            List<Manifest.Backup> first = backups(site);
            site.call(GuestCalls.REMOVE, new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS));
            String namesake = GuestDefinitions.copy(site.prepare("vm2").xml(), Site.SOCKET, VM, Map.of(), true);
            site.call(GuestCalls.CREATE, new GuestCalls.Create(VM, namesake, false, 30, false, 0));
            await(() -> backups(site).size() > first.size());
            assertTrue(site.ask(ClusterClient::status).attention().toString().contains("an earlier guest"));
            schedule(site, own);
            backUp(site);
            assertEquals(first, backups(site).subList(0, backups(site).size() - 1));
            site.call(GuestCalls.REMOVE, new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS));
            site.call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.BACKUP, null, VM));
        });
    }

    @Test
    void a_schedule_that_cannot_freeze_takes_a_labelled_copy_and_warns() throws IOException {
        GuestSite.run(site -> {
            ScheduleRequest request = new ScheduleRequest(null, VM, 20, 99, 0, 0, 0, 0, "UTC", null);
            String destination =
                    RecordJson.text(new Destination(site.site.shared().toString(), null, null));
            // The agent rejects a second freeze.
            site.guest(VM).instance().freeze(Duration.ofSeconds(10));
            assertRejected(
                    "has been disabled",
                    () -> site.call(
                            SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@manual"), true, true, false)));
            site.call(
                    BackupCalls.SCHEDULE,
                    new BackupCalls.SetSchedule(request, destination, false, true, 0L, null, false, 0));
            site.call(ScheduleCalls.SET_SNAPSHOTS, new ScheduleCalls.SetSnapshots(request, true));
            await(() -> site.ask(ClusterClient::status).attention().stream()
                            .filter(it -> it.contains("is only crash-consistent"))
                            .count()
                    == 2);
            assertTrue(SourceIds.hasFailedFreeze(backups(site).getFirst()));
            assertTrue(snapshots(site).stream().noneMatch(Snapshot::quiesced));

            site.guest(VM).instance().thaw();
            await(() -> !site.ask(ClusterClient::status).needsAttention());
            try (Repository repository = open(site)) {
                Manifest.Backup last = repository.manifest().backups().getLast();
                assertFalse(SourceIds.hasFailedFreeze(last));
                assertEquals(
                        last.id(),
                        repository
                                .manifest()
                                .chain(last.disks().getFirst().file())
                                .size());
            }
        });
    }

    @Test
    void the_volumes_of_a_cloned_or_restored_guest_are_scheduled_only_with_that_guest() throws IOException {
        GuestSite.run(site -> {
            snapshotAndChange(site);
            schedule(site, 86_400);
            site.call(
                    ScheduleCalls.SET_SNAPSHOTS,
                    new ScheduleCalls.SetSnapshots(
                            new ScheduleRequest(null, null, 86_400, 9, 0, 0, 0, 0, "UTC", null), false));
            site.call(GuestCalls.CLONE, new GuestCalls.CloneGuest("clone", REVERT.name()));
            try (Repository repository = open(site);
                    ClusterClient client = site.charlie.client()) {
                new ClusterRestore(
                                client,
                                site.charlie.network(),
                                repository,
                                backups(site).getLast(),
                                false,
                                _ -> {})
                        .guest("copy");
            }
            await(() -> site.ask(ClusterClient::status).schedules().stream()
                    .flatMap(it -> it.runs().stream())
                    .allMatch(it -> it.lastSuccess() != null));
            assertEquals(
                    List.of(),
                    snapshots(site).stream().filter(it -> it.guest() == null).toList());
            await(() -> site.charlie.catalog().entries("schedule-deferrals/").isEmpty());
        });
    }

    @Test
    void a_guest_that_is_cloned_or_restored_on_a_witness_belongs_to_a_storage_host() throws IOException {
        GuestSite.run(site -> {
            site.call(GuestCalls.SET, new GuestCalls.Change(VM, null, null, null, List.of("alpha", "charlie")));
            snapshotAndChange(site);
            schedule(site, 86_400);
            site.site.setWitness("charlie", true);
            site.awaitNote(VM, "only on alpha, charlie (witness)");
            for (String volume : site.volumes()) {
                site.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, 2L, null, null));
            }
            site.call(GuestCalls.SET, new GuestCalls.Change(VM, null, null, null, List.of()));
            site.awaitHealthy();
            site.stop(VM);

            site.call(GuestCalls.CLONE, new GuestCalls.CloneGuest("clone", REVERT.name()));
            try (Repository repository = open(site);
                    ClusterClient client = site.charlie.client()) {
                new ClusterRestore(
                                client,
                                site.charlie.network(),
                                repository,
                                backups(site).getLast(),
                                false,
                                _ -> {})
                        .guest("copy");
            }
            site.call(GuestHandover.TAKE, new GuestHandover.Request(VM));
            site.call(GuestHandover.RELEASE, new GuestHandover.Request(VM));
            assertAll(
                    () -> assertNotEquals("charlie", site.status("clone").host()),
                    () -> assertNotEquals("charlie", site.status("copy").host()),
                    () -> assertNotEquals("charlie", site.status(VM).host()),
                    () -> assertEquals(
                            List.of("alpha"), site.status("copy").policy().hosts()));
            site.start("copy");
            site.awaitBoot("copy", 1).assertHas("mistake");
        });
    }

    static void backUp(GuestSite site) throws IOException, InterruptedException {
        site.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, null, null, false));
        await(() -> site.ask(ClusterClient::status).schedules().stream()
                .flatMap(it -> it.runs().stream())
                .noneMatch(it -> it.requested()));
    }

    static List<Snapshot> snapshots(GuestSite site) {
        return new SnapshotIndex(site.charlie.catalog()).all();
    }

    /// Sets a schedule for the guest's backups, and waits for the first one.
    static void schedule(GuestSite site, long seconds) throws IOException, InterruptedException {
        schedule(site, new ScheduleRequest(null, VM, seconds, 99, 0, 0, 0, 0, "UTC", null));
        await(() -> !backups(site).isEmpty());
    }

    static void schedule(GuestSite site, ScheduleRequest request) throws IOException, InterruptedException {
        Path directory = Files.createDirectories(site.site.shared());
        site.call(
                BackupCalls.SCHEDULE,
                new BackupCalls.SetSchedule(
                        request,
                        RecordJson.text(new Destination(directory.toString(), null, null)),
                        false,
                        false,
                        null,
                        null,
                        false,
                        0));
    }

    private static Repository open(GuestSite site) throws IOException {
        Location location = Destination.of(Location.parse(site.site.shared().toString(), null), Target.guest(VM));
        return Repository.open(location, Repository.Access.READ, null);
    }

    static List<Manifest.Backup> backups(GuestSite site) throws IOException {
        try (Repository repository = open(site)) {
            return repository.manifest().backups();
        }
    }

    private static void restoreDisk(GuestSite site, String disk, String volume)
            throws IOException, InterruptedException {
        try (Repository repository = open(site);
                ClusterClient client = site.charlie.client()) {
            Manifest.Backup last = repository.manifest().backups().getLast();
            new ClusterRestore(client, site.charlie.network(), repository, last, true, _ -> {})
                    .volume(
                            last.disks().stream()
                                    .filter(it -> it.name().equals(disk))
                                    .findAny()
                                    .orElseThrow(),
                            volume);
        }
    }

    static void restore(GuestSite site, boolean force) throws IOException, InterruptedException {
        try (Repository repository = open(site);
                ClusterClient client = site.charlie.client()) {
            Manifest.Backup last = repository.manifest().backups().getLast();
            new ClusterRestore(client, site.charlie.network(), repository, last, force, _ -> {}).guest(VM);
        }
    }
}
