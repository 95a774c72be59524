package dev.lockstep.metrics;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.RequestStatistics.Operation;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

class MetricsServerTest {
    @TempDir
    private Path directory;

    @AutoClose
    private final QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());

    @AutoClose
    private final Daemon daemon = new Daemon(monitor);

    @AutoClose
    private final MetricsServer http;

    @AutoClose
    private final HttpClient client = HttpClient.newHttpClient();

    MetricsServerTest() throws IOException {
        http = new MetricsServer(new Address.Tcp("127.0.0.1", 0), monitor::execute, false);
    }

    private HttpResponse<String> get(String path) throws IOException, InterruptedException {
        URI uri = URI.create("http://127.0.0.1:" + http.address().getPort() + path);
        return client.send(HttpRequest.newBuilder(uri).build(), BodyHandlers.ofString());
    }

    private int health() throws IOException, InterruptedException {
        return get("/healthz").statusCode();
    }

    /// Exports a node as `disk` and connects a client.
    private BlockDevice export(String node) throws IOException, InterruptedException {
        Path socket = directory.resolve("nbd");
        daemon.execute("blockdev-add", KeyValues.parse("node-name=n," + node));
        daemon.serve(KeyValues.parse("addr.type=unix,addr.path=" + socket));
        daemon.execute("block-export-add", KeyValues.parse("type=nbd,id=disk,node-name=n,writable=on"));
        return RemoteDevice.open(RemoteOptions.of(NbdUri.parse("nbd+unix:///n?socket=" + socket)));
    }

    /// Exports a disk on which requests of one type fail at offset 1 MiB.
    private BlockDevice failing(String iotype, boolean once) throws IOException, InterruptedException {
        return export(("driver=raw,file.driver=blkdebug,file.image.driver=null-co,file.inject-error.0.sector=2048,"
                        + "file.inject-error.0.event=%s_aio,file.inject-error.0.once=%s")
                .formatted(iotype, once ? "on" : "off"));
    }

    @Test
    void health_fails_after_a_failed_write_until_a_write_succeeds() throws Exception {
        try (BlockDevice disk = failing("write", false)) {
            assertEquals(200, health());
            assertThrows(BlockException.class, () -> disk.write(1 << 20, ByteBuffer.allocate(512), WriteFlag.NONE));
            disk.read(0, ByteBuffer.allocate(512));
            assertEquals(503, health());
            assertTrue(get("/healthz").body().startsWith("disk: "));
            assertTrue(get("/metrics").body().contains("lockstep_healthy 0.0"));
            disk.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            assertEquals(200, health());
        }
    }

    @Test
    void health_fails_while_a_range_cannot_be_read() throws Exception {
        try (BlockDevice disk = failing("read", false)) {
            assertThrows(BlockException.class, () -> disk.read(0, ByteBuffer.allocate(2 << 20)));
            assertEquals(503, health());
            assertEquals(503, health());
        }
    }

    @Test
    void health_recovers_from_a_transient_read_error_without_clients() throws Exception {
        try (BlockDevice disk = failing("read", true)) {
            assertThrows(BlockException.class, () -> disk.read(1 << 20, ByteBuffer.allocate(512)));
        }
        assertEquals(200, health());
    }

    @Test
    void health_fails_when_the_backend_of_an_idle_export_is_gone() throws Exception {
        try (QmpServer other = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon backend = new Daemon(other)) {
            Path socket = directory.resolve("backend");
            backend.execute("blockdev-add", KeyValues.parse("driver=null-co,node-name=b"));
            backend.serve(KeyValues.parse("addr.type=unix,addr.path=" + socket));
            backend.execute("block-export-add", KeyValues.parse("type=nbd,id=b,node-name=b,writable=on"));
            export("driver=nbd,export=b,server.type=unix,server.path=" + socket).close();
            assertEquals(200, health());
        }
        assertEquals(503, health());
    }

    @Test
    void a_flush_is_unhealthy_only_after_its_time_out() throws Exception {
        Export export = new Export("disk", new MemoryDevice(4096));
        List<DiskHealth.Exported> disks = List.of(
                new DiskHealth.Exported("slow", export.root(), export.statistics(), Duration.ofHours(1)),
                new DiskHealth.Exported("hung", export.root(), export.statistics(), Duration.ZERO));
        export.statistics().addPending(Operation.FLUSH, 1);
        assertEquals(List.of("true", "false"), new DiskHealth().check(disks).findValuesAsString("healthy"));
        export.statistics().addPending(Operation.FLUSH, -1);
        assertEquals(List.of("true", "true"), new DiskHealth().check(disks).findValuesAsString("healthy"));
    }

    @Test
    void a_data_directory_is_healthy_while_it_can_be_written() throws Exception {
        Path data = Files.createDirectory(directory.resolve("data"));
        List<DiskHealth.Directory> disks = List.of(new DiskHealth.Directory(data));
        DiskHealth health = new DiskHealth();
        assertTrue(health.check(disks).path(0).path("healthy").asBoolean());
        Files.delete(data);
        assertFalse(health.check(disks).path(0).path("healthy").asBoolean());
    }

    @Test
    void only_a_primary_that_accepts_writes_passes_the_primary_check() throws Exception {
        var status = Json.object().put("name", "vm1").put("role", "secondary");
        monitor.register("colo-status", List.of(), (_, _) -> status);
        assertEquals(200, health());
        assertEquals(503, get("/healthz?primary").statusCode());
        status.put("role", "primary");
        assertEquals(200, get("/healthz?primary").statusCode());
        status.put("holdsWrites", true);
        assertEquals(503, get("/healthz?primary").statusCode());
    }

    @Test
    void a_device_with_the_id_of_an_export_does_not_disturb_its_metrics() throws Exception {
        try (BlockDevice disk = export("driver=null-co")) {
            daemon.execute("device_add", KeyValues.parse("driver=virtio-blk,id=disk,drive=n,share-rw=on"));
            assertEquals(200, get("/metrics").statusCode());
            disk.flush();
            assertEquals(200, get("/metrics").statusCode());
            String metrics = get("/metrics").body();
            assertTrue(
                    metrics.contains("latency_seconds_count{export=\"disk\",node=\"n\",operation=\"flush\"} 1"),
                    metrics);
        }
    }

    @Test
    void a_node_is_unhealthy_if_its_disk_has_failed_or_it_cannot_serve() throws Exception {
        var status = Json.object().put("name", "vm1").put("disk", "up-to-date").putNull("canServe");
        monitor.register("colo-status", List.of(), (_, _) -> status);
        assertEquals(200, health());
        status.put("canServe", false);
        assertEquals(503, health());
        status.put("canServe", true).put("disk", "failed");
        assertEquals(503, health());
    }

    @Test
    void the_state_of_the_arbiter_is_exported_only_if_there_is_one() throws Exception {
        var status = Json.object().put("name", "vm1").putNull("arbiter");
        monitor.register("colo-status", List.of(), (_, _) -> status);
        assertFalse(get("/metrics").body().contains("lockstep_pair_arbiter"));
        status.put("arbiter", "unavailable");
        assertTrue(get("/metrics").body().contains("lockstep_pair_arbiter{arbiter=\"unavailable\",pair=\"vm1\"} 1.0"));
    }

    @Test
    void only_the_files_of_the_page_are_served() throws Exception {
        assertTrue(get("/").body().contains("<title>Lockstep</title>"));
        assertEquals(200, get("/page.js").statusCode());
        for (String path : List.of("/missing.js", "/../gauges.properties", "/%2e%2e/Families.class")) {
            assertEquals(404, get(path).statusCode(), path);
        }
    }

    @Test
    void odd_and_repeated_names_are_escaped_and_every_metric_has_help() throws Exception {
        JsonNode machine = Json.object()
                .put("name", "a\"b\\c\nd")
                .put("state", "protected")
                .put("moments", 3);
        monitor.register(
                "hub-status", List.of(), (_, _) -> Json.array().add(machine).add(machine));
        String metrics = get("/metrics").body();
        assertTrue(metrics.contains("lockstep_hub_moments{machine=\"a\\\"b\\\\c\\nd\"} 3.0"), metrics);
        metrics.lines()
                .filter(line -> line.startsWith("# TYPE lockstep_"))
                .forEach(line -> assertTrue(metrics.contains("# HELP " + line.split(" ", -1)[2] + " "), line));
    }
}
