package dev.lockstep.cli.status;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cli.status.Report.Problem;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// What the files and the units of a host reveal without a running server.
class HostStatusTest {
    @TempDir
    private Path directory;

    /// The properties of units that are not simply active, by name.
    private final Map<String, Map<String, String>> units = new HashMap<>();

    private List<Unit> show(String... selection) {
        Map<String, String> properties = new HashMap<>(
                Map.of("Id", selection[0], "ActiveState", "active", "Result", "success", "NRestarts", "0"));
        properties.putAll(units.getOrDefault(selection[0], Map.of()));
        return List.of(new Unit(properties));
    }

    private Path write(String name, String text) throws IOException {
        return Files.writeString(directory.resolve(name), text.replace("@", directory + "/"));
    }

    @Test
    void a_command_is_split_as_systemd_does() throws IOException {
        Path file = write(
                "a.conf",
                "\ufeff# COMMAND=no\r\nCOMMAND = \"nbd -k 'a b' \\\r\n --x=\\\"c d\\\"\"\r\nKEY=\r\nX=y z \r\n");
        EnvironmentFile variables = EnvironmentFile.read(file);
        assertEquals(List.of("nbd", "-k", "a b", "--x=c d"), variables.words("COMMAND"));
        assertEquals("", variables.get("KEY"));
        assertEquals("y z", variables.get("X"));
    }

    @Test
    void each_file_has_one_row_and_a_broken_one_costs_only_that() throws IOException, InterruptedException {
        write("blind.conf", "COMMAND=nbd quorum:1/2:a.raw:b.raw");
        write("empty.conf", "");
        write("failed.conf", "COMMAND=nbd a.raw");
        write("keyless.pair", "monitor = 127.0.0.1:1\ntls-psk = @missing.psk");
        write("node.conf", "COMMAND=\"colo node --config=@vm1.pair\"");
        write("plain.conf", "COMMAND=nbd a.raw");
        write("slow.conf", "COMMAND=nbd a.raw");
        write("typo.agent", "!");
        write("vm1.pair", "name = vm1\nmonitor = unix:@vm1.mon");
        units.put(
                "lockstep@failed.service",
                Map.of("ActiveState", "activating", "Result", "signal", "Job", "7", "NRestarts", "2"));
        units.put("lockstep@node.service", Map.of("ActiveState", "inactive"));
        units.put("lockstep@slow.service", Map.of("ActiveState", "activating", "Job", "8"));
        List<Report> reports = new HostStatus(directory, this::show, List::of).check();
        assertEquals(
                List.of(
                        "quorum blind ATTENTION running, without a monitor",
                        "server empty DOWN unknown",
                        "server failed DOWN failed",
                        "pair keyless DOWN unreachable",
                        "pair vm1 DOWN stopped",
                        "server plain OK running, without a monitor",
                        "server slow CHANGING starting",
                        "agent typo DOWN unknown"),
                reports.stream()
                        .map(it -> it.title() + " " + it.health() + " " + it.state())
                        .toList());
        assertTrue(reports.get(3).problems().toString().contains("missing.psk"));
        assertTrue(reports.get(4).problems().toString().contains("systemctl enable --now lockstep@node.service"));
    }

    @Test
    void a_failed_service_is_reported_although_another_server_has_its_address() throws Exception {
        write("copy.conf", "COMMAND=nbd --monitor unix:@mon b.raw");
        write("first.conf", "COMMAND=nbd --monitor unix:@mon a.raw");
        units.put("lockstep@copy.service", Map.of("ActiveState", "failed", "Result", "exit-code"));
        try (QmpServer server = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system())) {
            var _ = server.listen(new Address.Unix(directory.resolve("mon")));
            List<Report> reports = new HostStatus(directory, this::show, List::of).check();
            assertEquals(
                    List.of("failed", "running"),
                    reports.stream().map(Report::state).toList());
        }
    }

    @Test
    void a_missing_directory_is_not_a_healthy_host() {
        assertThrows(NoSuchFileException.class, new HostStatus(directory.resolve("typo"), this::show, List::of)::check);
    }

    @Test
    void a_backup_needs_its_timer_a_successful_run_and_a_recent_result() throws IOException, InterruptedException {
        Path file = write("db.backup", "REPO=@repository\nSERVER=\"--monitor unix:@db.mon\"");
        String timer = "lockstep-backup@db.timer";
        String service = "lockstep-backup@db.service";
        String tomorrow = "@" + Instant.now().plus(Duration.ofDays(1)).getEpochSecond();
        assertEquals(List.of(), problems(file, 5), "a weekly timer has not elapsed yet");
        units.put(timer, Map.of("LastTriggerUSec", tomorrow));
        assertEquals(List.of(), problems(file, 1));
        assertEquals(List.of("age"), problems(file, 5));
        units.put(service, Map.of("ActiveState", "activating", "InactiveExitTimestamp", tomorrow));
        assertEquals(List.of(), problems(file, 2));
        assertEquals(List.of("run"), problems(file, 5));
        units.put(service, Map.of("ActiveState", "failed"));
        units.put(timer, Map.of("ActiveState", "inactive"));
        assertEquals(List.of("timer", "run"), problems(file, 1));
    }

    private List<String> problems(Path file, int daysLater) throws IOException, InterruptedException {
        return new BackupCheck(file, this::show, Instant.now().plus(Duration.ofDays(daysLater)))
                .report().problems().stream().map(Problem::subject).toList();
    }
}
