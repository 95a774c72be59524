package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests the I/O statistics that the monitor reports for client requests.
class StatisticsTest {
    private static final int LARGE = 1 << 20;

    @TempDir
    private Path directory;

    @Test
    void requests_are_counted_by_type_on_every_io_path() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            export(daemon, "{'driver': 'null-co', 'node-name': 'n', 'size': 4194304}");
            JsonNode _ =
                    daemon.run("block-latency-histogram-set", "{'id': 'e', 'boundaries-read': [1, 3600000000000]}");
            try (RemoteDevice client = daemon.connect("n")) {
                client.read(0, ByteBuffer.allocate(512));
                client.read(0, ByteBuffer.allocate(LARGE));
                client.write(0, ByteBuffer.allocate(LARGE), WriteFlag.NONE);
                client.write(0, ByteBuffer.allocate(100), WriteFlag.DURABLE);
                client.zero(0, 4096, WriteFlag.NONE);
                client.discard(0, 8192);
                client.flush();
            }
            JsonNode stats = statistics(daemon);
            Map.of(
                            "rd_operations", 2,
                            "rd_bytes", 512 + LARGE,
                            "wr_operations", 3,
                            "wr_bytes", LARGE + 100 + 4096,
                            "unmap_operations", 1,
                            "unmap_bytes", 8192,
                            "wr_highest_offset", LARGE,
                            "failed_rd_operations", 0)
                    .forEach(
                            (name, value) -> assertEquals(value, stats.get(name).intValue(), name));
            assertTrue(stats.get("flush_operations").intValue() > 0);
            assertTrue(stats.get("rd_total_time_ns").longValue() > 0);
            assertEquals("[0,2,0]", stats.at("/rd_latency_histogram/bins").toString());
            assertTrue(stats.path("wr_latency_histogram").isMissingNode());
        }
    }

    @Test
    void failed_requests_are_counted_separately() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            export(daemon, """
                {'driver': 'blkdebug', 'node-name': 'n',
                 'image': {'driver': 'null-co', 'size': 1048576},
                 'inject-error': [{'event': 'none', 'iotype': 'read'}]}\
                """);
            try (RemoteDevice client = daemon.connect("n")) {
                assertThrows(BlockException.class, () -> client.read(0, ByteBuffer.allocate(512)));
            }
            JsonNode stats = statistics(daemon);
            assertEquals(1, stats.get("failed_rd_operations").intValue());
            assertEquals(0, stats.get("rd_operations").intValue());
        }
    }

    @Test
    void a_write_beyond_the_threshold_is_reported_once() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            export(daemon, "{'driver': 'null-co', 'node-name': 'n', 'size': 1048576}");
            JsonNode _ = daemon.run("block-set-write-threshold", "{'node-name': 'n', 'write-threshold': 4096}");
            try (RemoteDevice client = daemon.connect("n")) {
                client.write(0, ByteBuffer.allocate(4096), WriteFlag.NONE);
                client.write(4096, ByteBuffer.allocate(512), WriteFlag.NONE);
                client.write(8192, ByteBuffer.allocate(512), WriteFlag.NONE);
            }
            await().until(() -> !daemon.events().isEmpty());
            JsonNode _ = daemon.run("query-block", "{}");
            assertEquals(1, daemon.events().size());
            assertEquals(
                    "{\"node-name\":\"n\",\"amount-exceeded\":512,\"write-threshold\":4096}",
                    daemon.events().getFirst().data().toString());
        }
    }

    private static void export(Monitored daemon, String node) throws Exception {
        JsonNode _ = daemon.run("blockdev-add", node);
        JsonNode _ = daemon.run("block-export-add", "{'type': 'nbd', 'id': 'e', 'node-name': 'n', 'writable': true}");
    }

    private static JsonNode statistics(Monitored daemon) throws Exception {
        return daemon.run("query-blockstats", "{}").get(0).get("stats");
    }
}
