package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.volume.EtcdProcess;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiConsumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;

/// Runs nodes in the test's JVM, in sync mode and on Unix sockets. Each is named after its host.
abstract class LocalNodes {
    static final Duration TIMEOUT = Duration.ofMinutes(1);
    static final List<String> MEMBERS = List.of("a", "b", "c");

    @TempDir
    Path directory;

    /// The nodes that are running.
    final Map<String, ReplicaNode> nodes = new HashMap<>();

    /// Adds the options that depend on the host. By default, `a` and `b` are a pair that chooses its roles.
    BiConsumer<String, NodeOptions.Builder> layout = (host, it) -> {
        String other = host.equals("a") ? "b" : "a";
        it.listen(socket(host, "target")).peer(socket(other, "target"), socket(other, "monitor"));
    };

    Duration heartbeatTimeout = TIMEOUT;

    abstract Disks disks(String host);

    Path state(String host) {
        return directory.resolve(host + ".state");
    }

    /// Makes the hosts `a`, `b` and `c` the members of a volume.
    void useMembers(EtcdProcess etcd) throws Exception {
        etcd.awaitServing();
        // An election after a crash waits for this long.
        heartbeatTimeout = Duration.ofSeconds(5);
        layout = (host, it) -> it.listen(socket(host, "target"))
                .members(host, MEMBERS.stream().map(this::member).toList())
                .arbiter(etcd.options());
    }

    void start(String... hosts) throws Exception {
        for (String host : hosts) {
            NodeOptions.Builder options = NodeOptions.builder("vm1", disks(host))
                    .mode(Mode.SYNC)
                    .state(state(host))
                    .export(socket(host, "guest"))
                    .monitor(socket(host, "monitor"))
                    .heartbeatTimeout(heartbeatTimeout);
            layout.accept(host, options);
            nodes.put(host, ReplicaNode.start(options.build()));
        }
    }

    void stop(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).close();
    }

    void crash(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).crash();
    }

    @AfterEach
    void crashAll() throws IOException {
        for (String host : List.copyOf(nodes.keySet())) {
            crash(host);
        }
    }

    void awaitRunning() {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            for (ReplicaNode node : nodes.values()) {
                Status status = node.status();
                assertEquals(State.RUNNING, status.state(), status::toString);
            }
        });
    }

    RemoteDevice open(String host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(node(host).guestExports().getFirst()));
    }

    ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    Member member(String host) {
        return new Member(
                host, socket(host, "target").toString(), socket(host, "monitor").toString());
    }

    Address socket(String host, String name) {
        return new Address.Unix(directory.resolve(host + "." + name));
    }
}
