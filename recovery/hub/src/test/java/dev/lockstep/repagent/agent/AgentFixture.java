package dev.lockstep.repagent.agent;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.TestTls;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;

/// A real agent that protects one disk, and its hub.
final class AgentFixture implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    final BlockDevice guest;
    private final Address exports;
    private final Address monitor;
    private final Hub hub;
    private final Agent agent;
    private int marks;

    AgentFixture(Path directory, Gate disk) throws IOException {
        Address agents = new Address.Unix(directory.resolve("hub"));
        exports = new Address.Unix(directory.resolve("exports"));
        monitor = new Address.Unix(directory.resolve("monitor"));
        hub = Hub.start(
                new HubOptions(
                        directory.resolve("replicas"),
                        Duration.ofHours(1),
                        Long.MAX_VALUE,
                        agents,
                        exports,
                        monitor,
                        TestTls.NONE,
                        Protocol.DEFAULT_MAX_LAG),
                new Hub.OwnUserOnly(false, false));
        agent = Agent.start(AgentOptions.of("vm1", agents, null, null, false), InstantSource.system());
        guest = agent.protect("V1", disk, directory.resolve("log"));
        await().atMost(TIMEOUT).until(() -> agent.progress().state() == AgentStatus.State.PROTECTED);
    }

    /// Returns the contents of a new recovery point. The hub rejects one while it lacks a range.
    byte[] replica() {
        return await().atMost(TIMEOUT).ignoreException(QmpException.class).until(this::readNewPoint, _ -> true);
    }

    private byte[] readNewPoint() throws IOException, InterruptedException {
        String name = "m" + ++marks;
        try (QmpClient client = QmpClient.connect(monitor, TIMEOUT, new QmpClient.Listener() {})) {
            var _ = client.execute(
                    "hub-mark", Json.object().put("machine", "vm1").put("name", name), TIMEOUT);
        }
        try (RemoteDevice point = RemoteDevice.open(RemoteOptions.of(new NbdUri(exports, "vm1/V1@" + name)))) {
            return DiskModel.read(point, 0, (int) point.size());
        }
    }

    @Override
    public void close() throws IOException {
        try (hub) {
            agent.close();
        }
    }
}
