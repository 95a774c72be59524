package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests objects as exposed by the QEMU object model (QOM), and disk access through text commands.
class ObjectsTest {
    @TempDir
    private Path directory;

    @Test
    void limits_can_be_read_and_changed_while_in_effect() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            JsonNode _ = daemon.run(
                    "object-add", "{'qom-type': 'throttle-group', 'id': 't', 'limits': {'iops-total': 100}}");
            assertEquals(
                    "[{\"name\":\"type\",\"type\":\"string\"},{\"name\":\"t\",\"type\":\"child<throttle-group>\"}]",
                    daemon.run("qom-list", "{'path': '/objects'}").toString());
            JsonNode _ =
                    daemon.run("qom-set", "{'path': '/objects/t', 'property': 'limits', 'value': {'bps-read': 5}}");
            JsonNode limits = daemon.run("qom-get", "{'path': 't', 'property': 'limits'}");
            assertEquals(100, limits.get("iops-total").asInt());
            assertEquals(5, limits.get("bps-read").asInt());
            assertEquals(
                    "100",
                    daemon.run("qom-get", "{'path': 't', 'property': 'x-iops-total'}")
                            .toString());
            assertTrue(daemon.refusal("qom-set", "{'path': 't', 'property': 'limits', 'value': {'iops-read': 5}}")
                    .contains("total"));
            assertEquals(
                    "Property 'throttle-group.foo' not found",
                    daemon.refusal("qom-get", "{'path': 't', 'property': 'foo'}"));
            JsonNode _ = daemon.run("object-add", "{'qom-type': 'secret', 'id': 's', 'data': 'password'}");
            assertEquals(
                    "Property 'secret.data' is not readable",
                    daemon.refusal("qom-get", "{'path': 's', 'property': 'data'}"));
            assertEquals("Device '/objects/none' not found", daemon.refusal("qom-list", "{'path': '/objects/none'}"));
            assertTrue(daemon.run("qom-list-types", "{'implements': 'tls-creds'}")
                    .toString()
                    .contains("tls-creds-psk"));
        }
    }

    @Test
    @NeedsPeers
    void a_node_can_be_read_and_written_with_text_commands() throws Exception {
        try (Monitored daemon = new Monitored(directory)) {
            JsonNode _ = daemon.run("blockdev-add", """
                {'driver': 'blkdebug', 'node-name': 'n',
                 'image': {'driver': 'null-co', 'size': 1048576, 'read-zeroes': true}}\
                """);
            assertEquals("", io(daemon, "qemu-io n \\\"write 0 4k\\\""));
            assertEquals("", io(daemon, "qemu-io n \\\"read -P 0 0 4k\\\""));
            assertEquals(
                    "Error: Cannot find device='x' nor node-name='x'\r\n", io(daemon, "qemu-io x \\\"read 0 4k\\\""));
            assertEquals("unknown command: 'info'\r\n", io(daemon, "info block"));
            assertEquals(
                    4096,
                    daemon.run("query-blockstats", "{'query-nodes': true}")
                            .at("/0/stats/wr_highest_offset")
                            .asInt());
            JsonNode _ = daemon.run("blockdev-del", "{'node-name': 'n'}");
        }
    }

    private static String io(Monitored daemon, String line) throws Exception {
        return daemon.run("human-monitor-command", "{'command-line': '%s'}".formatted(line))
                .asString();
    }
}
