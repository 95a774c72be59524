package dev.lockstep.colo.volume;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.function.UnaryOperator;
import java.util.zip.CRC32C;

/// Two real nodes on volatile disks, and two attached hosts behind lossy links, all in this JVM. One thread uses it.
final class Cluster implements AutoCloseable {
    static final List<String> NODES = List.of("a", "b");
    static final List<String> ATTACHED = List.of("c", "d");

    private static final int SIZE = 1 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private final Path directory;
    private final Map<String, VolatileDisk> disks = new HashMap<>();
    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private final Map<String, LossyLink> links = new HashMap<>();
    private final List<AttachedVolume> attached = new ArrayList<>();

    Cluster(Path directory) {
        this.directory = directory;
    }

    /// Starts a running pair whose primary is `a`, and the attached hosts.
    void start() throws Exception {
        for (String host : NODES) {
            disks.put(host, new VolatileDisk(path(host + ".raw"), SIZE));
            start(host);
        }
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        for (String host : ATTACHED) {
            links.put(host, new LossyLink());
            attached.add(AttachedVolume.start(
                    List.of(peer(host, "a"), peer(host, "b")), socket(host, "guest"), null, PairTls.NONE, TIMEOUT));
        }
    }

    private Peer peer(String host, String node) throws IOException {
        Address target = link(host).relay(path(host + node + ".target"), path(node + ".target"));
        Address monitor = link(host).relay(path(host + node + ".monitor"), path(node + ".monitor"));
        return new Peer(new NbdUri(target, "vm1"), monitor, PairTls.NONE);
    }

    void start(String host) throws Exception {
        // A node that starts writes its image back.
        disk(host).loseCache(_ -> false);
        nodes.put(
                host,
                ReplicaNode.start(
                        NodeOptions.builder("vm1", Disks.lone(disk(host).file(), "raw"))
                                .mode(Mode.SYNC)
                                .state(path(host + ".state"))
                                .export(socket(host, "guest"))
                                .listen(socket(host, "target"))
                                .monitor(socket(host, "monitor"))
                                .peer(socket(other(host), "target"), socket(other(host), "monitor"))
                                .heartbeatTimeout(TIMEOUT)
                                .ioTimeout(TIMEOUT)
                                .diskDecorator(disk(host)::decorate)
                                .build()));
    }

    void kill(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).crash();
    }

    void stop(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).close();
    }

    /// Changes the text of both slots of a stopped node's state file, and corrects their checksums.
    void editState(String host, UnaryOperator<String> edit) throws IOException {
        for (Path slot : List.of(path(host + ".state.0"), path(host + ".state.1"))) {
            String text = Files.readString(slot);
            String body = edit.apply(text.substring(0, text.indexOf("crc32c ")));
            CRC32C crc = new CRC32C();
            crc.update(body.getBytes(StandardCharsets.US_ASCII));
            Files.writeString(slot, "%scrc32c %08x\n".formatted(body, crc.getValue()));
        }
    }

    /// Starts the node that is down, if there is one, and waits for a running pair.
    void awaitRunning() throws Exception {
        for (String host : NODES) {
            if (!nodes.containsKey(host)) {
                start(host);
            }
        }
        until(() -> {
            for (ReplicaNode node : nodes.values()) {
                resyncEarly(node);
            }
            return nodes.values().stream().allMatch(node -> node.status().state() == State.RUNNING)
                    && nodes.values().stream().anyMatch(node -> node.status().role() == Role.PRIMARY);
        });
    }

    /// Saves the seconds for which a primary waits before it resynchronises its peer.
    private static void resyncEarly(ReplicaNode node) throws IOException, InterruptedException {
        Status status = node.status();
        if (status.role() == Role.PRIMARY && status.state() == State.DEGRADED) {
            try {
                node.resync(false);
            } catch (QmpException _) {
                // The peer is not ready yet, or the resync has begun.
            }
        }
    }

    /// Waits until the pair is running or, if a node is down, until the other one serves alone.
    void awaitServing() throws Exception {
        if (isPaired()) {
            awaitRunning();
        } else {
            until(() -> node(primary()).status().state() == State.DEGRADED
                    && Boolean.TRUE.equals(health(primary()).canServe()));
        }
    }

    void awaitDiskFailed(String host, boolean failed) {
        until(() -> (health(host).disk() == DiskState.FAILED) == failed);
    }

    private Status.Health health(String host) {
        return Objects.requireNonNull(node(host).status().health());
    }

    static void until(Callable<Boolean> condition) {
        await().pollInSameThread()
                .pollInterval(Duration.ofMillis(20))
                .atMost(TIMEOUT)
                .until(condition);
    }

    /// Whether both nodes are up.
    boolean isPaired() {
        return nodes.size() == NODES.size();
    }

    boolean isUp(String host) {
        return nodes.containsKey(host) || ATTACHED.contains(host);
    }

    String primary() {
        return NODES.stream()
                .filter(host -> isUp(host) && node(host).status().role() == Role.PRIMARY)
                .findFirst()
                .orElseThrow();
    }

    static String other(String node) {
        return node.equals("a") ? "b" : "a";
    }

    ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    VolatileDisk disk(String host) {
        return Objects.requireNonNull(disks.get(host));
    }

    LossyLink link(String host) {
        return Objects.requireNonNull(links.get(host));
    }

    /// Connects a client that does not reconnect.
    RemoteDevice connect(String host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(socket(host, "guest"), "vm1")));
    }

    private Path path(String name) {
        return directory.resolve(name);
    }

    private Address socket(String host, String name) {
        return new Address.Unix(path(host + "." + name));
    }

    @Override
    public void close() throws IOException {
        attached.forEach(AttachedVolume::close);
        for (LossyLink link : links.values()) {
            link.close();
        }
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
    }
}
