package dev.lockstep.cluster.simulation.libvirt;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.guest.libvirt.DomainRemoval;
import dev.lockstep.cluster.guest.libvirt.DryRuns;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Changes;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Changes.Report;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Inspection;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Verb;
import dev.lockstep.cluster.guest.libvirt.NbdDisk;
import dev.lockstep.cluster.guest.libvirt.UnmetNeeds;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/// What the cluster relies on in a [Libvirt]. It runs against the fake and against the real helper.
public abstract class LibvirtContract {
    /// The name of the domain, and of the export that is its disk.
    protected static final String NAME = "contract";

    /// A need that the machines do not meet.
    protected static final String UNMET = "file /opt/absent.iso";

    protected static final long DISK_BYTES = 1 << 20;

    /// What an administrator or a fault does to the running domain on the first machine.
    public enum Event {
        SUSPEND,
        RESET,
        /// Leaves the metadata of a snapshot, as the merge of its overlay does.
        SNAPSHOT,
        DELETE_SNAPSHOT,
        MANAGED_SAVE,
        SIGKILL,
        SIGTERM
    }

    /// Two machines, and an export that both reach. The guest on it keeps writing, and obeys the power button.
    ///
    /// @param socket the NBD socket, as the machines see it
    /// @param runDirectory the argument of [Libvirt#migrate]
    public record Machines(
            Libvirt first,
            Libvirt second,
            HostRecord secondRecord,
            Path socket,
            Path runDirectory,
            Controls controls) {}

    public interface Controls {
        void cause(Event event) throws IOException, InterruptedException;

        /// Stops the NBD server, which ends its connections.
        void stopExport() throws IOException;

        /// Starts the NBD server again.
        void startExport(long sizeBytes) throws IOException;
    }

    public interface Check {
        void run(Machines machines) throws IOException, InterruptedException;
    }

    private interface DomainCheck {
        void run(Machines machines, Libvirt libvirt, String uuid) throws IOException, InterruptedException;
    }

    /// Runs a check on machines whose export is running with [#DISK_BYTES].
    protected abstract void onMachines(Check check) throws IOException, InterruptedException;

    @Test
    protected void an_unknown_domain_is_off_and_has_no_state() throws Exception {
        withDomain((_, libvirt, uuid) -> {
            DomainRemoval.discard(libvirt, uuid);

            assertEquals(Instance.OFF, libvirt.state(uuid));
            assertEquals(new Inspection(false, "", "", false, "", ""), libvirt.inspect(uuid));
            assertEquals(0, libvirt.readTpm(uuid, "2.0").length);
            assertEquals(0, libvirt.readNvram(uuid, Domains.nvramFile(NAME)).length);
            assertFails("failed to get domain 'contract'", () -> libvirt.describe(NAME));
            assertFails("failed to get domain", () -> libvirt.run(Verb.START, uuid));
            assertEquals(Map.of(UNMET, UNMET), UnmetNeeds.find(libvirt, Set.of(UNMET, "program sh")));
        });
    }

    @Test
    protected void a_dry_run_rejects_what_could_not_start_and_changes_nothing() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            String xml = libvirt.describe(NAME);
            assertEquals("", DryRuns.rejection(machines.second(), xml));
            assertEquals("", machines.second().inspect(uuid).next());
            assertTrue(DryRuns.rejection(libvirt, xml.replaceFirst("machine='[^']*'", "machine='pc-i440fx-99.0'"))
                    .contains("does not support machine type 'pc-i440fx-99.0'"));
            assertTrue(DryRuns.rejection(libvirt, xml.replace(uuid, "0" + uuid.substring(1)))
                    .startsWith("another domain has its name"));
            assertEquals("", libvirt.pciModel("ffff:ff:1f.7"));
        });
    }

    @Test
    protected void an_edit_applies_to_the_next_start_and_not_to_the_instance() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            assertEquals(uuid, parse(machines, libvirt.describe(NAME)).uuid());
            assertFalse(parse(machines, libvirt.inspect(uuid).live()).isActive());
            assertFails(
                    "already exists", () -> libvirt.define(uuid, xml(machines).replace(uuid, "0" + uuid.substring(1))));

            libvirt.run(Verb.START, uuid);
            assertFails("already active", () -> libvirt.run(Verb.START, uuid));
            libvirt.define(uuid, xml(machines).replace("name='contract'", "name='other'"));

            Inspection seen = libvirt.inspect(uuid);
            assertEquals(Set.of("other"), parse(machines, seen.next()).volumes());
            assertFalse(parse(machines, seen.next()).isActive());
            assertEquals(Set.of(NAME), parse(machines, seen.live()).volumes());
            assertTrue(parse(machines, seen.live()).isActive());
            assertTrue(NbdDisk.find(libvirt, uuid, NAME).orElseThrow().reconnects());
            assertEquals(Optional.empty(), NbdDisk.find(libvirt, uuid, "other"));
            assertFails("not configured", () -> libvirt.freeze(uuid));
        });
    }

    @Test
    protected void the_state_shows_why_an_instance_has_ended() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            libvirt.run(Verb.START, uuid);
            // A guest that is still booting misses the button.
            await(() -> {
                try {
                    libvirt.run(Verb.SHUTDOWN, uuid);
                    return false;
                } catch (IOException _) {
                    return libvirt.state(uuid) == Instance.SHUT_DOWN;
                }
            });
            assertFails("not running", () -> libvirt.run(Verb.DESTROY, uuid));

            libvirt.run(Verb.START, uuid);
            machines.controls().cause(Event.SIGKILL);
            awaitState(libvirt, uuid, Instance.OFF);

            libvirt.run(Verb.START, uuid);
            machines.controls().cause(Event.SIGTERM);
            awaitState(libvirt, uuid, Instance.TERMINATED);

            libvirt.run(Verb.START, uuid);
            libvirt.run(Verb.DESTROY, uuid);
            assertEquals(Instance.SHUT_DOWN, libvirt.state(uuid));
        });
    }

    @Test
    protected void a_reboot_ends_the_first_instance_unless_it_is_allowed() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            libvirt.define(uuid, Domains.endingAtReboot(xml(machines)));
            libvirt.run(Verb.START, uuid);
            machines.controls().cause(Event.RESET);
            awaitState(libvirt, uuid, Instance.SHUT_DOWN);

            libvirt.run(Verb.START, uuid);
            libvirt.run(Verb.ALLOW_REBOOT, uuid);
            machines.controls().cause(Event.RESET);
            assertFalse(libvirt.inspect(uuid).live().contains(Domains.ENDS_AT_REBOOT));
            assertEquals(Instance.RUNNING, libvirt.state(uuid));
        });
    }

    @Test
    protected void a_watch_reports_each_state_of_an_active_domain() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            AtomicReference<Map<String, Instance>> active = new AtomicReference<>(Map.of(uuid, Instance.OFF));
            Task<?> watch = Task.run("watch", () -> libvirt.watch(active::set));
            try {
                await(() -> !active.get().containsKey(uuid));
                libvirt.run(Verb.START, uuid);
                await(() -> active.get().get(uuid) == Instance.RUNNING);
                assertFails("already running", () -> libvirt.run(Verb.RESUME, uuid));

                machines.controls().cause(Event.SUSPEND);
                await(() -> active.get().get(uuid) == Instance.SUSPENDED);
                assertFails("not running", () -> libvirt.run(Verb.SHUTDOWN, uuid));
                libvirt.run(Verb.RESUME, uuid);
                await(() -> active.get().get(uuid) == Instance.RUNNING);

                DomainRemoval.discard(libvirt, uuid);
                await(() -> !active.get().containsKey(uuid));
            } finally {
                watch.interrupt();
            }
            await(watch::isDone);
        });
    }

    @Test
    protected void saved_memory_lasts_until_a_start_or_until_it_is_forgotten() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            libvirt.run(Verb.START, uuid);
            for (Verb verb : List.of(Verb.START, Verb.FORGET)) {
                machines.controls().cause(Event.MANAGED_SAVE);
                assertEquals(Instance.SHUT_DOWN, libvirt.state(uuid));
                assertTrue(libvirt.inspect(uuid).saved());
                libvirt.run(verb, uuid);
                assertFalse(libvirt.inspect(uuid).saved());
                assertEquals(verb == Verb.START, libvirt.state(uuid) == Instance.RUNNING);
            }
            libvirt.run(Verb.START, uuid);
            machines.controls().cause(Event.MANAGED_SAVE);
            DomainRemoval.discard(libvirt, uuid);
            assertEquals(new Inspection(false, "", "", false, "", ""), libvirt.inspect(uuid));
        });
    }

    @Test
    protected void a_guest_pauses_without_its_export_and_grows_its_disk_after_a_reconnect() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            libvirt.run(Verb.START, uuid);
            NbdDisk disk = NbdDisk.find(libvirt, uuid, NAME).orElseThrow();
            assertFails("Cannot grow", () -> disk.grow(libvirt, uuid, 2 * DISK_BYTES));

            machines.controls().stopExport();
            awaitState(libvirt, uuid, Instance.IO_ERROR);
            machines.second().define(uuid, xml(machines));
            assertThrows(IOException.class, () -> machines.second().run(Verb.START, uuid));
            assertEquals(Instance.OFF, machines.second().state(uuid));

            machines.controls().startExport(2 * DISK_BYTES);
            // Until QEMU's next attempt to connect, each request fails at once.
            await(() -> {
                try {
                    disk.grow(libvirt, uuid, 2 * DISK_BYTES);
                    return true;
                } catch (IOException _) {
                    return false;
                }
            });
            assertEquals(Instance.IO_ERROR, libvirt.state(uuid));
            libvirt.run(Verb.RESUME, uuid);
            assertEquals(Instance.RUNNING, libvirt.state(uuid));
        });
    }

    @Test
    protected void a_domain_starts_before_its_changed_definition_is_stored() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            String stored = libvirt.inspect(uuid).revision();
            libvirt.markStored(uuid, stored);
            libvirt.define(uuid, xml(machines).replace("delay='1'", "delay='2'"));
            Inspection changed = libvirt.inspect(uuid);
            assertEquals(stored, changed.storedRevision());
            assertNotEquals(stored, changed.revision());
            try (Changes changes = libvirt.follow(uuid, NAME)) {
                Set<Report> _ = check(changes);
                libvirt.run(Verb.START, uuid);
            }
            libvirt.markStored(uuid, "");
            assertEquals("", libvirt.inspect(uuid).storedRevision());
        });
    }

    @Test
    protected void changes_are_followed_and_only_a_replicated_tpm_is_discarded() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            byte[] state = {2, 0, 0, 0, 0, 0, 0, 0, 0, 11, 42};
            try (Changes changes = libvirt.follow(uuid, NAME)) {
                assertEquals(Set.of(Report.DEFINITION, Report.FIRMWARE), check(changes));
                assertEquals(Set.of(), check(changes));
                libvirt.define(uuid, xml(machines).replace("delay='1'", "delay='2'"));
                assertEquals(Set.of(Report.DEFINITION), check(changes));
                libvirt.writeTpm(uuid, "2.0", state);
                assertEquals(Report.FIRMWARE, changes.next());
                Set<Report> _ = check(changes);
                libvirt.run(Verb.START, uuid);
                assertEquals(Report.DEFINITION, changes.next());
            }
            assertFails("is running", () -> libvirt.writeTpm(uuid, "2.0", new byte[1]));

            libvirt.define(uuid, domain(machines).withLocalTpm().xml());
            DomainRemoval.discard(libvirt, uuid);
            assertArrayEquals(state, libvirt.readTpm(uuid, "2.0"));
            libvirt.define(uuid, domain(machines).withTpm("tpm").xml());
            DomainRemoval.discard(libvirt, uuid);
            assertEquals(0, libvirt.readTpm(uuid, "2.0").length);
        });
    }

    @Test
    protected void a_gate_replaces_the_previous_one_and_can_be_ended() throws Exception {
        withDomain((_, libvirt, uuid) -> {
            try (Libvirt.GatedTpm first = libvirt.gateTpm(uuid, NAME, "2.0");
                    Libvirt.GatedTpm second = libvirt.gateTpm(uuid, NAME, "2.0")) {
                assertThrows(IOException.class, first::awaitState);
                assertEquals(Set.of(uuid), libvirt.gatedTpms());
                libvirt.run(Verb.UNGATE, uuid);
                assertThrows(IOException.class, second::awaitState);
                assertEquals(Set.of(), libvirt.gatedTpms());
            }
        });
    }

    @Test
    protected void only_an_expected_domain_migrates_and_it_arrives_paused() throws Exception {
        withDomain((machines, libvirt, uuid) -> {
            Executable migrate = () -> libvirt.migrate(uuid, machines.secondRecord(), machines.runDirectory());
            AtomicReference<String> expected = new AtomicReference<>("");
            libvirt.run(Verb.START, uuid);
            assertThrows(IOException.class, migrate);
            try (Closeable _ = machines.second().receive(it -> it.equals(expected.get()))) {
                assertThrows(IOException.class, migrate);
                assertEquals(Instance.RUNNING, libvirt.state(uuid));
                assertEquals(Instance.OFF, machines.second().state(uuid));

                expected.set(uuid);
                machines.controls().cause(Event.SNAPSHOT);
                assertTrue(libvirt.inspect(uuid).snapshots());
                assertFails("cannot migrate domain with 1 snapshots", migrate);
                machines.controls().cause(Event.DELETE_SNAPSHOT);
                assertFalse(libvirt.inspect(uuid).snapshots());
                assertFails("no job is active", () -> libvirt.run(Verb.CANCEL_MIGRATION, uuid));
                libvirt.migrate(uuid, machines.secondRecord(), machines.runDirectory());
            }
            assertEquals(Instance.MIGRATED, libvirt.state(uuid));
            assertEquals(Instance.SUSPENDED, machines.second().state(uuid));
            for (Libvirt each : List.of(libvirt, machines.second())) {
                assertEquals(
                        Set.of(NAME), parse(machines, each.inspect(uuid).next()).volumes());
            }
            machines.second().run(Verb.RESUME, uuid);
            assertEquals(Instance.RUNNING, machines.second().state(uuid));
        });
    }

    /// Returns the reports that precede the answer to a check.
    private static Set<Report> check(Changes changes) throws IOException, InterruptedException {
        Set<Report> reports = EnumSet.noneOf(Report.class);
        changes.check();
        for (Report next = changes.next(); next != Report.CHECKED; next = changes.next()) {
            reports.add(next);
        }
        return reports;
    }

    /// Runs a check with the domain defined on the first machine, and discards it on both.
    private void withDomain(DomainCheck check) throws IOException, InterruptedException {
        onMachines(machines -> {
            String uuid = domain(machines).uuid();
            machines.first().define(uuid, xml(machines));
            try {
                check.run(machines, machines.first(), uuid);
            } finally {
                DomainRemoval.discard(machines.first(), uuid);
                DomainRemoval.discard(machines.second(), uuid);
            }
        });
    }

    private static Domains domain(Machines machines) {
        return Domains.of(NAME, machines.socket(), List.of(NAME));
    }

    /// Returns a domain without a guest agent, whose requests wait for one second.
    private static String xml(Machines machines) {
        return domain(machines).xml().replaceFirst("<channel.*</channel>", "").replace("delay='60'", "delay='1'");
    }

    private static DomainXml parse(Machines machines, String xml) throws IOException {
        return DomainXml.parse(xml, machines.socket());
    }

    private static void assertFails(String cause, Executable request) {
        String message = String.valueOf(assertThrows(IOException.class, request).getMessage());
        assertTrue(message.contains(cause), message);
    }

    private static void awaitState(Libvirt libvirt, String uuid, Instance state)
            throws IOException, InterruptedException {
        await(() -> libvirt.state(uuid) == state);
    }

    private static void await(Task.Work<Boolean> condition) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(Duration.ofMinutes(1));
        while (!condition.run()) {
            assertTrue(deadline.pause(Duration.ofMillis(100)), "the condition does not hold");
        }
    }
}
