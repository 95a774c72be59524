package dev.lockstep.colo.volume;

import dev.lockstep.block.Ports;
import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import java.io.IOException;
import java.nio.file.Path;

/// An etcd on loopback, which holds the membership record of a volume.
public final class EtcdProcess implements AutoCloseable {
    private final String address = "127.0.0.1:" + Ports.free();
    private final Process process;

    public EtcdProcess(Path directory) throws IOException {
        String peer = "http://127.0.0.1:" + Ports.free();
        process = new ProcessBuilder(
                        "etcd",
                        "--data-dir=" + directory.resolve("etcd"),
                        "--heartbeat-interval=20",
                        "--election-timeout=200",
                        "--listen-client-urls=http://" + address,
                        "--advertise-client-urls=http://" + address,
                        "--listen-peer-urls=" + peer,
                        "--initial-advertise-peer-urls=" + peer,
                        "--initial-cluster=default=" + peer)
                .redirectErrorStream(true)
                .redirectOutput(directory.resolve("etcd.log").toFile())
                .start();
    }

    public ArbiterOptions options() {
        return ArbiterOptions.parse("etcd://" + address, null, null, null);
    }

    public void awaitServing() {
        Cluster.until(() -> {
            try (Arbiter arbiter = new EtcdArbiter(new ArbiterClient(options()))) {
                arbiter.ping();
                return true;
            } catch (IOException _) {
                return false;
            }
        });
    }

    @Override
    public void close() {
        Process _ = process.destroyForcibly().onExit().join();
    }
}
