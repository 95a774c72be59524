package dev.lockstep.it.cluster;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.simulation.etcd.EtcdContract;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.it.Etcd;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Shows that a real etcd behaves as the simulated one does.
@NeedsPeers
class EtcdContractIT extends EtcdContract {
    @TempDir
    Path directory;

    private record RealServer(Etcd etcd, EtcdClient client, Path snapshotFile) implements Server {
        @Override
        public void stop() {
            etcd.close();
        }

        @Override
        public void start() {
            etcd.restart();
        }

        @Override
        public Runnable snapshot() {
            etcd.control("snapshot save " + snapshotFile);
            return () -> etcd.restore(snapshotFile);
        }

        @Override
        public void wipe() {
            etcd.restartEmpty();
        }

        @Override
        public void fill() throws IOException, InterruptedException {
            JsonNode member = client.status(client.members().getFirst()).at("/header/member_id");
            JsonNode _ = client.call(
                    "maintenance/alarm",
                    Json.object()
                            .put("action", "ACTIVATE")
                            .put("alarm", "NOSPACE")
                            .set("memberID", member));
        }
    }

    @Override
    protected void run(Scenario scenario) throws Exception {
        try (Etcd etcd = new Etcd(directory);
                EtcdClient client =
                        dev.lockstep.colo.arbiter.Etcd.open(etcd.arbiterOptions(), Duration.ofSeconds(20))) {
            scenario.run(client, new RealServer(etcd, client, directory.resolve("snapshot")));
        }
    }
}
