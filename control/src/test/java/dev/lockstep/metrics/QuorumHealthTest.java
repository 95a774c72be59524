package dev.lockstep.metrics;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Node;
import dev.lockstep.control.Daemon;
import dev.lockstep.image.KeyValues;
import dev.lockstep.qmp.QmpServer;
import io.prometheus.metrics.model.snapshots.CounterSnapshot;
import io.prometheus.metrics.model.snapshots.GaugeSnapshot;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.List;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class QuorumHealthTest {
    @Test
    void an_outvoted_child_fails_the_health_check_until_it_is_overwritten(@TempDir Path directory) throws Exception {
        // With a state, the computation of the checksums would also find the damage, and repair it.
        StringBuilder options = new StringBuilder("driver=quorum,node-name=top,vote-threshold=2,state=off");
        for (int child = 0; child < 3; child++) {
            byte[] data = new byte[4096];
            data[1000] = (byte) (child % 2);
            options.append(",children.%1$d.driver=file,children.%1$d.filename=%2$s"
                    .formatted(child, Files.write(directory.resolve(child + ".raw"), data)));
        }
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(monitor)) {
            daemon.execute("blockdev-add", KeyValues.parse(options.toString()));
            ServerState server = new ServerState(monitor::execute);
            Node top = Objects.requireNonNull(daemon.graph().node("top"));
            top.device().read(0, ByteBuffer.allocate(4096));
            assertEquals(
                    List.of(directory.resolve("1.raw")
                            + ": 512 bytes of this quorum child are damaged; repair or replace it"),
                    server.failures());
            assertEquals(List.of(0.0, 512.0, 0.0), values(server, "lockstep_quorum_damaged_bytes"));
            assertEquals(List.of(0.0, 1.0, 0.0), values(server, "lockstep_quorum_faults"));

            top.device().zero(0, 4096, WriteFlag.NONE);
            assertEquals(List.of(), server.failures());
        }
    }

    @Test
    void missing_checksums_are_counted_but_pass_the_health_check(@TempDir Path directory) throws Exception {
        try (QmpServer monitor = new QmpServer(new QmpServer.Version(0, 0, 0), InstantSource.system());
                Daemon daemon = new Daemon(monitor)) {
            for (String state : List.of("on", "off")) {
                StringBuilder options = new StringBuilder("driver=quorum,node-name=%1$s,state=%1$s".formatted(state));
                for (int child = 0; child < 2; child++) {
                    options.append(",children.%1$d.driver=file,children.%1$d.filename=%2$s"
                            .formatted(child, Files.write(directory.resolve(state + child), new byte[8192])));
                }
                daemon.execute("blockdev-add", KeyValues.parse(options.toString()));
            }
            ServerState server = new ServerState(monitor::execute);
            assertEquals(List.of(8192.0, 0.0), values(server, "lockstep_quorum_unchecked_bytes"));
            assertEquals(List.of(), server.failures());
        }
    }

    private static List<Double> values(ServerState server, String metric) throws Exception {
        return new MonitorMetrics(server)
                .collect().stream()
                        .filter(it -> it.getMetadata().getName().equals(metric))
                        .flatMap(it -> it.getDataPoints().stream())
                        .map(it -> it instanceof CounterSnapshot.CounterDataPointSnapshot counter
                                ? counter.getValue()
                                : ((GaugeSnapshot.GaugeDataPointSnapshot) it).getValue())
                        .toList();
    }
}
