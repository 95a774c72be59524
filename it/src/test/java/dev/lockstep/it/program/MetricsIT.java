package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.pair.Pair;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the metrics of real servers, and the alert rules.
@NeedsPeers
class MetricsIT {
    private static final Pattern METRICS_URL = Pattern.compile("--metrics \\S+ is (\\S+)/metrics");
    private static final Pattern NAME = Pattern.compile("\\blockstep_[a-z_]*[a-z]\\b");

    @TempDir
    private Path directory;

    @Test
    void every_metric_in_the_manual_alerts_and_dashboard_is_exported() throws Exception {
        Set<String> wanted = new TreeSet<>();
        for (String file : Set.of("monitoring.md", "monitoring/alerts.yml", "monitoring/grafana.json")) {
            wanted.addAll(names(Files.readString(Lockstep.ROOT.resolve("docs").resolve(file))));
        }
        // This pair has no arbiter, no members and no verification. MembersIT covers those metrics.
        wanted.removeIf(name -> name.matches("lockstep_pair_(arbiter|member_.*|.*_replicas|verification_.*)"));
        // These need a guest. VmSupervisorIT covers them.
        wanted.removeAll(
                Set.of("lockstep_vm_fault_tolerant", "lockstep_vm_state", "lockstep_vm_checkpoints_pause_seconds"));
        // These need a quorum. QuorumHealthTest covers them.
        wanted.removeIf(name -> name.startsWith("lockstep_quorum_"));
        // ReplicationHealthTest covers these.
        wanted.removeIf(name -> name.startsWith("lockstep_replication_"));
        // ClusterCommandsIT covers these.
        wanted.removeIf(name -> name.startsWith("lockstep_cluster_"));
        assertTrue(wanted.size() > 10, wanted::toString);
        try (Pair pair = new Pair(directory, 16 << 20);
                Lockstep hub = Lockstep.start(
                        "hub",
                        "serve",
                        "--dir=" + directory.resolve("replicas"),
                        "--listen=unix:" + directory.resolve("hub"),
                        "--export=unix:" + directory.resolve("past"),
                        "--monitor=unix:" + directory.resolve("hub.mon"),
                        "--metrics=0");
                Lockstep agent = Lockstep.start(
                        "agent",
                        "--name=vm2",
                        "--hub=unix:" + directory.resolve("hub"),
                        "--disk=V1:raw=" + Files.write(directory.resolve("V1"), new byte[1 << 20]),
                        "--state=" + directory,
                        "--export=unix:" + directory.resolve("vm2"),
                        "--metrics=0")) {
            Lockstep secondary = pair.startSecondary("--metrics", "0");
            Lockstep primary = pair.startPrimary("--sync", "none", "--metrics", "0");
            Guest.run(primary.uri(), "write 0 64k", "read 0 4k");
            try (Monitor monitor = new Monitor(pair.primaryMonitor())) {
                monitor.execute(
                        "drive-backup",
                        "{\"device\": \"vm1\", \"job-id\": \"b\", \"sync\": \"full\", \"speed\": 1,"
                                + " \"format\": \"raw\", \"target\": \"%s\"}".formatted(directory.resolve("copy")));
                // Buffer use arrives with a heartbeat, and the lag with a recovery point.
                await().untilAsserted(() -> {
                    Set<String> exported = new TreeSet<>();
                    for (Lockstep each : Set.of(primary, secondary, hub, agent)) {
                        exported.addAll(names(get(each, "/metrics").body()));
                    }
                    Set<String> absent = new TreeSet<>(wanted);
                    absent.removeAll(exported);
                    assertEquals(Set.of(), absent);
                });
            }
            assertTrue(get(primary, "/metrics")
                    .body()
                    .contains("lockstep_pair_state{pair=\"vm1\",state=\"running\"} 1.0"));
            assertEquals(200, get(primary, "/healthz").statusCode());
            String top = Lockstep.succeed("top", "-n", "1", "--monitor", pair.primaryMonitor());
            assertTrue(top.contains("vm1: primary, running"), top);
        }
    }

    @Test
    @NeedsPeers
    void the_alert_rules_pass_their_tests() {
        Path tests = Lockstep.ROOT.resolve("docs/monitoring/alerts-test.yml");
        Peer.run("promtool", "test", "rules", tests.toString()).expectSuccess();
    }

    @Test
    void a_port_in_use_stops_the_server_with_an_error() throws Exception {
        Path disk = Files.write(directory.resolve("d.raw"), new byte[1 << 20]);
        try (Lockstep first = serve(disk, "0")) {
            String port = metricsUrl(first).substring("http://127.0.0.1:".length());
            Peer.Result second = Lockstep.run("nbd", "-r", "-f", "raw", "-k", "x", "--metrics", port, disk.toString());
            assertEquals(1, second.exit());
            assertTrue(second.errors().contains("cannot listen on --metrics 127.0.0.1:" + port));
            assertEquals(0, first.terminate());
        }
    }

    private Lockstep serve(Path disk, String metrics) {
        return Lockstep.start(
                "nbd",
                "-r",
                "-t",
                "-f",
                "raw",
                "-k",
                directory.resolve("d.sock").toString(),
                "--metrics",
                metrics,
                disk.toString());
    }

    private static Set<String> names(String text) {
        return NAME.matcher(text).results().map(MatchResult::group).collect(Collectors.toSet());
    }

    private static String metricsUrl(Lockstep server) {
        Matcher exported = METRICS_URL.matcher(server.errors());
        assertTrue(exported.find(), server::errors);
        return exported.group(1);
    }

    private static HttpResponse<String> get(Lockstep server, String page) throws IOException, InterruptedException {
        try (HttpClient client = HttpClient.newHttpClient()) {
            return client.send(
                    HttpRequest.newBuilder(URI.create(metricsUrl(server) + page))
                            .build(),
                    BodyHandlers.ofString());
        }
    }
}
