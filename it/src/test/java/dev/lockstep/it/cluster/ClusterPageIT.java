package dev.lockstep.it.cluster;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.domain.DomainDisk;
import dev.lockstep.it.Browser;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.it.volume.VerifyPass;
import dev.lockstep.metrics.MetricsServer;
import dev.lockstep.metrics.Queries;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Operates the page of a real cluster in a browser, and compares it with the commands and the metrics.
@NeedsPeers
class ClusterPageIT {
    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final Path TARGET = Lockstep.ROOT.resolve("it/target");
    private static final String NAMES = "#rows td:first-child";
    private static final long GIB = 1L << 30;

    @TempDir
    private Path directory;

    /// Clients that read, write and flush at a varying pace until they are closed.
    private static final class Load implements AutoCloseable {
        private final ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
        private final List<Future<?>> clients = new ArrayList<>();
        private volatile boolean closed;

        /// Adds a client that uses the first 64 blocks of a disk, and closes it.
        void add(RemoteDevice disk, int blockBytes, int iops, double writeShare) {
            Random random = new Random(clients.size());
            clients.add(threads.submit(() -> {
                try (disk) {
                    ByteBuffer block = ByteBuffer.allocate(blockBytes).put((byte) 1);
                    double phase = random.nextDouble(2 * Math.PI);
                    for (long request = 1; !closed; request++) {
                        long offset = (long) random.nextInt(64) * blockBytes;
                        if (random.nextDouble() < writeShare) {
                            disk.write(offset, block.clear(), Set.of());
                        } else {
                            disk.read(offset, block.clear());
                        }
                        if (writeShare > 0 && request % 25 == 0) {
                            disk.flush();
                        }
                        LockSupport.parkNanos((long)
                                (1e9 / iops * (1 + 0.6 * Math.sin(phase + request / (4.0 * iops)))));
                    }
                }
                return null;
            }));
        }

        @Override
        public void close() {
            closed = true;
            threads.close();
            for (Future<?> client : clients) {
                if (client.state() == Future.State.FAILED) {
                    throw new AssertionError("a client has failed", client.exceptionNow());
                }
            }
        }
    }

    private static MetricsServer serve(Queries monitor) throws IOException {
        return new MetricsServer(new Address.Tcp("127.0.0.1", 0), monitor, false);
    }

    private static String url(MetricsServer server) {
        return "http://127.0.0.1:%d/".formatted(server.address().getPort());
    }

    private static String run(TestCluster cluster, String command) {
        return Tool.run((command + " --monitor " + cluster.config("alpha").monitor()).split(" "))
                .expectSuccess()
                .output();
    }

    private void scheduleBackups(QmpServer monitor) throws Exception {
        ObjectNode request = Json.object()
                .put(
                        "destination",
                        Json.text(Json.object()
                                .put("repo", directory.resolve("backups").toString())));
        request.putObject("schedule")
                .put("interval", 86_400)
                .put("keep-daily", 7)
                .put("zone", "UTC");
        monitor.execute("backup-schedule", request);
    }

    @Test
    void the_page_the_commands_and_the_metrics_show_the_clients_of_all_hosts_and_one_problem_for_a_lost_host()
            throws Exception {
        try (Browser browser = new Browser(directory);
                TestCluster cluster = TestCluster.withFastFailover(directory, "alpha", "bravo", "charlie");
                MetricsServer http = serve(cluster.monitor("alpha")::execute)) {
            ClusterClient alpha = cluster.on("alpha");
            for (String volume : List.of("db", "logs", "web-root")) {
                alpha.create(volume, TestCluster.SIZE, 3);
            }
            cluster.monitor("alpha")
                    .execute(
                            "guest-create",
                            Json.object().put("name", "web").put("start", false).put("xml", """
                    <domain type='kvm'><name>web</name><uuid>00000000-0000-0000-0000-000000000001</uuid>
                    <memory>65536</memory><devices>%s</devices></domain>""".formatted(
                                            DomainDisk.xml("vda", "web-root", directory.resolve("alpha.nbd")))));
            try (Load load = new Load()) {
                load.add(cluster.open("bravo", "db"), 16 << 10, 100, 0.5);
                load.add(cluster.open("charlie", "web-root"), 4 << 10, 20, 0);
                browser.open(url(http));
                browser.awaitMatches(".totals", "3 of 3 online", "3 of 3 healthy", "1 stopped");
                TestSnapshots.on(cluster, "alpha").create("db@before-upgrade");
                // The primary role follows the writer, and a pass that two primaries share does not count as a scrub.
                await().atMost(TIMEOUT).until(() -> {
                    var _ = VerifyPass.run(alpha, "db", false);
                    return alpha.volume("db").scrub().ageSeconds() != null;
                });
                scheduleBackups(cluster.monitor("alpha"));
                checkViews(browser);
                checkHostView(browser);
                // On a busy machine, the rates of 10 s can be in another order.
                await().atMost(TIMEOUT).untilAsserted(() -> checkRatesElsewhere(cluster, url(http)));
            }
            cluster.crash("charlie");
            checkLostHost(cluster, browser);
            checkRebuildTime(cluster, browser);
            checkManyVolumes(cluster.monitor("alpha"), browser);
            cluster.etcd.close();
            browser.open(url(http));
            checkWithoutEtcd(browser);
        }
    }

    private static void checkViews(Browser browser) throws Exception {
        browser.click("IOPS");
        browser.awaitTexts(NAMES, List.of("db", "web-root", "logs"));
        browser.awaitMatches("#rows", "db healthy [a-z ]+– 8 MiB [1-9][0-9.]* [KM]iB 1 on bravo");
        browser.awaitMatches("#history", "volume create logs.*volume create db");
        browser.click("db");
        browser.awaitMatches("#history", "^(?!.*volume create logs).*volume create db");
        browser.awaitMatches(
                ".details",
                "Volume db healthy",
                "Clients 1 on bravo",
                "Used [1-9][0-9.]* [KM]iB",
                "IOPS [1-9][0-9.]*read [1-9][0-9.]*write",
                "Latency [0-9.]+ [µm]sread [0-9.]+ [µm]swrite",
                "Last scrub [0-9]+ s ago no differences",
                "Last backup [0-9]+ s ago",
                "before-upgrade");
        // The line of the writes has left the bottom of its chart.
        await().atMost(TIMEOUT)
                .until(() -> browser.evaluate(
                                "document.querySelector('.chart .write path:last-child')?.getBBox().y < 99")
                        .asBoolean());
        browser.click("24 h");
        browser.awaitTexts(".details .chosen", List.of("24 h"));
        browser.click("5 min");
        browser.awaitTexts(".details .chosen", List.of("5 min"));
        browser.click("‹ Cluster");
        browser.click("Guests");
        browser.awaitTexts(NAMES, List.of("web"));
        browser.click("web");
        browser.awaitMatches(
                ".details", "Guest web stopped", "IOPS [1-9][0-9.]*read 0write", "web-root healthy", "Snapshots [0-9]");
        browser.screenshot(TARGET.resolve("guest-page.png"), 2000);
        browser.click("‹ Cluster");
    }

    /// The only client on charlie reads, while that on bravo also writes.
    private static void checkHostView(Browser browser) throws Exception {
        browser.click("charlie");
        browser.awaitMatches(
                ".details",
                "Host charlie online",
                "Lease held",
                "Drive Class State Space Provisioned Replicas /[^ ]+ – ok .* free of ",
                "IOPS [1-9][0-9.]*read 0write",
                "db healthy [a-z]+ in-sync 8 MiB [1-9][0-9.]* [KM]iB –",
                "web-root healthy [a-z]+ in-sync 8 MiB [0-9.]+ [KMiB]+ 1");
        browser.awaitMatches("#history", "^(?!.*bravo is online).*charlie is online");
        browser.click("‹ Cluster");
    }

    private static void checkRebuildTime(TestCluster cluster, Browser browser) throws Exception {
        browser.awaitMatches(
                ".absence",
                "^charlie has been down for [^.]+ s. 3 replicas cannot be rebuilt: the cluster has no further host");
        browser.awaitMatches("#history", "charlie is offline", "charlie does not respond");
        run(cluster, "cluster set --rebalance off");
        cluster.join(cluster.configure("delta", 0, "key", cluster.etcd.arbiterOptions()));
        browser.awaitMatches(".absence", "The rebuild of 3 replicas begins in [1-9] min [0-9]+ s, at [-0-9: ]+.$");
        await().atMost(TIMEOUT)
                .until(
                        () -> run(cluster, "cluster status"),
                        it -> it.matches(
                                "(?s).*\nHost charlie has been down for [^.]+. The rebuild of 3 replicas begins in .*"));
        browser.awaitMatches(".problem", "notice Rebalancing is switched off");
        browser.click("charlie");
        browser.awaitMatches(".details", "Host charlie offline for ", "Lease none", "The rebuild of 3 replicas");
    }

    private static void checkWithoutEtcd(Browser browser) throws Exception {
        browser.awaitTexts(".totals section:has(b .bad)", List.of("etcd Unavailable no member responds"));
        browser.awaitMatches(".absence", "down for [^.]+ s. 3 replicas cannot be rebuilt: etcd accepts no changes");
        browser.awaitMatches("#history", "etcd is unavailable", "cluster set rebalance=off");
        browser.screenshot(TARGET.resolve("no-etcd-page.png"), 2000);
        browser.emulateDarkPhone();
        assertEquals(
                0,
                browser.evaluate("document.documentElement.scrollWidth - innerWidth")
                        .asInt());
        browser.screenshot(TARGET.resolve("phone-page.png"), 3000);
    }

    private static void checkRatesElsewhere(TestCluster cluster, String url) throws Exception {
        String top = run(cluster, "top -n 1");
        assertTrue(top.matches("(?s)3 of 3 hosts.*\nvolume .*latency\ndb +- +healthy +[1-9].*\nweb-root +web .*"), top);
        String one = run(cluster, "top -n 1 --volume db");
        assertTrue(one.matches("(?s)volume .*latency\ndb +- +healthy +[1-9].*") && !one.contains("logs"), one);
        String metrics = Peer.run("curl", "-fsS", "--noproxy", "*", url + "metrics")
                .expectSuccess()
                .output();
        assertTrue(metrics.matches("(?s).*\nlockstep_cluster_volume_io_write_iops\\{[^}]*\"db\"} [1-9].*"), metrics);
        assertTrue(metrics.matches("(?s).*\nlockstep_cluster_guest_volume\\{[^}]*\"web-root\"} 1.*"), metrics);
        JsonNode counters = cluster.monitor("bravo").execute("query-blockstats", Json.object());
        assertTrue(
                counters.valueStream()
                        .anyMatch(it -> it.path("device").asString().equals("db")
                                && it.at("/stats/wr_operations").asLong() > 0),
                counters::toString);
        TestCluster.assertRejected(
                "the span must be",
                () -> cluster.monitor("alpha")
                        .execute("query-io-history", Json.object().put("span", 7)));
    }

    private static void checkLostHost(TestCluster cluster, Browser browser) {
        browser.awaitMatches(".problem:first-of-type", "^warning Host charlie is offline.* 3 volumes are degraded");
        browser.awaitMatches("#cluster", "2 of 3 online", "without the clients on charlie");
        browser.click("3 volumes are degraded");
        browser.awaitMatches("#list", "3 volumes are degraded ×", "db degraded .*charlie: offline");
        browser.click("db");
        browser.awaitMatches(".details .notice.warn", "2 of 3 replicas are in sync");
        browser.click("‹ Cluster");
        String status = run(cluster, "cluster status");
        assertTrue(
                status.matches("(?s)2 of 3 hosts online.*- warning: host charlie is offline[^\n]*\n"
                        + "  - 3 volumes are degraded \\(db, logs, web-root\\)\n.*"),
                status);
        assertEquals(
                1,
                status.lines().filter(it -> it.contains("snapshots with fewer")).count(),
                status);
        assertFalse(status.contains("volume db: "), status);
    }

    /// Repeats a volume of the real status 1,000 times.
    private static void checkManyVolumes(QmpServer monitor, Browser browser) throws Exception {
        JsonNode status = monitor.execute("cluster-status", Json.object());
        ArrayNode volumes = (ArrayNode) status.path("volumes");
        ObjectNode model = (ObjectNode) volumes.get(0);
        volumes.removeAll();
        IntStream.range(0, 1000)
                .forEach(number -> volumes.add(model.deepCopy()
                        .put("name", "vol" + number)
                        .put("sizeBytes", (number + 1) * GIB)
                        .put("health", number == 777 ? "unavailable" : "degraded")));
        ((ObjectNode) volumes.get(995)).putArray("notes").add("act now").add("no action");
        ((ArrayNode) status.path("attention")).add("volume vol995: act now");
        try (MetricsServer http = serve((command, arguments) ->
                command.equals("cluster-status") ? status : monitor.execute(command, arguments))) {
            browser.open(url(http));
            browser.awaitMatches("#list", "Volumes 1,000", "Last backup vol777 unavailable .* vol0 ", "1–25 of 1,000");
            assertEquals(25, browser.texts(NAMES).size());
            browser.screenshot(TARGET.resolve("large-page.png"), 2000);
            browser.click("Size");
            browser.awaitMatches("#list", "Last backup vol999 ");
            browser.click("Next");
            browser.awaitMatches("#list", "26–50 of 1,000");
            browser.evaluate("document.getElementById('search').focus()");
            browser.type("VOL99");
            browser.awaitMatches("#list", "Volumes 11 of 1,000", "Last backup vol999 ");
            // The field keeps the focus while the list changes.
            browser.type("5 charlie");
            browser.awaitTexts(NAMES, List.of("vol995"));
            browser.click("vol995");
            browser.awaitTexts(".details .notice", List.of("Problemact now", "Noticeno action"));
        }
    }

    /// Takes the pictures of the manual. With `-Dlockstep.write=true` it replaces those in `docs`.
    @SoakOnly
    @Test
    void the_pictures_show_a_cluster_that_has_lost_a_host_under_load() throws Exception {
        Path pictures = Boolean.getBoolean("lockstep.write") ? Lockstep.ROOT.resolve("docs") : TARGET;
        try (Browser browser = new Browser(directory);
                TestCluster cluster = TestCluster.withFastFailover(directory);
                Load load = new Load()) {
            for (String host : List.of("alpha", "bravo", "charlie", "delta")) {
                cluster.join(cluster.configure(host, 500 * GIB, "key", cluster.etcd.arbiterOptions()));
            }
            ClusterClient alpha = cluster.on("alpha");
            List<String> names = List.of("postgres", "mail", "git", "web-1", "web-2", "ci-cache", "wiki");
            for (String name : names) {
                alpha.create(name, (name.startsWith("web") ? 10 : 5L * name.length()) * GIB, 3);
            }
            TestSnapshots.on(cluster, "alpha").create("postgres@before-upgrade");
            scheduleBackups(cluster.monitor("alpha"));
            for (String name : names) {
                var _ = VerifyPass.run(alpha, name, false);
            }
            load.add(cluster.open("alpha", "postgres"), 8 << 10, 400, 0.35);
            load.add(cluster.open("bravo", "mail"), 16 << 10, 80, 0.3);
            load.add(cluster.open("charlie", "git"), 128 << 10, 30, 0.2);
            load.add(cluster.open("bravo", "web-1"), 32 << 10, 60, 0.05);
            load.add(cluster.open("charlie", "web-2"), 32 << 10, 50, 0.05);
            awaitPoints(cluster.monitor("alpha"), 40);
            cluster.crash("delta");
            awaitPoints(cluster.monitor("alpha"), 50);
            // The manual shows a short path instead of the temporary one.
            try (MetricsServer http = serve((command, arguments) ->
                    Json.parse(Json.text(cluster.monitor("alpha").execute(command, arguments))
                            .replace(directory.toString(), "/srv")))) {
                browser.open(url(http) + "#sort=IOPS");
                browser.awaitMatches("#cluster", "Host delta is offline", "without the clients on delta");
                browser.awaitMatches(
                        "main", "The rebuild of", "delta does not respond", "iB [0-9.]+ [KM]iB 1 on alpha");
                browser.screenshot(pictures.resolve("cluster-page.png"), 2000);
                browser.click("postgres");
                browser.awaitMatches(".details", "Snapshots 2", "without the clients on delta");
                browser.awaitMatches("#history", "volume create postgres");
                browser.screenshot(pictures.resolve("volume-page.png"), 2000);
            }
        }
    }

    private static void awaitPoints(QmpServer monitor, int count) {
        await().atMost(Duration.ofMinutes(3))
                .pollInterval(Duration.ofSeconds(2))
                .until(() -> monitor.execute("query-io-history", Json.object())
                                .path("points")
                                .size()
                        >= count);
    }
}
