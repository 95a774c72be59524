package dev.lockstep.colo.volume;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.UnaryOperator;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Real nodes on volatile disks, and two attached hosts behind lossy links, all in this JVM. One thread uses it.
final class Cluster implements AutoCloseable {
    enum Protocol {
        /// Two nodes without an arbiter, which the test promotes.
        PAIR,
        /// Three nodes that elect their primary through etcd, and of which one may serve alone.
        MEMBERS
    }

    static final List<String> ATTACHED = List.of("c", "d");

    private static final int SIZE = 1 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    /// The heartbeat timeout of members, which each of their failovers takes.
    private static final Duration MEMBER_TIMEOUT = Duration.ofSeconds(2);

    private final Path directory;
    private final Map<String, VolatileDisk> disks = new HashMap<>();
    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private final Map<String, LossyLink> links = new HashMap<>();
    private final List<AttachedVolume> attached = new ArrayList<>();

    private final List<String> nodeNames;
    private final @Nullable EtcdProcess etcd;
    private final Map<String, Integer> starts = new ConcurrentHashMap<>();

    Cluster(Path directory, Protocol protocol) throws IOException {
        this.directory = directory;
        nodeNames = protocol == Protocol.PAIR ? List.of("a", "b") : List.of("a", "b", "e");
        etcd = protocol == Protocol.PAIR ? null : new EtcdProcess(directory);
    }

    /// Starts all nodes, with `a` as the primary, and the attached hosts.
    void start() throws Exception {
        if (etcd != null) {
            etcd.awaitServing();
        }
        for (String host : nodeNames) {
            disks.put(host, new VolatileDisk(path(host + ".raw"), SIZE));
            start(host);
        }
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        for (String host : ATTACHED) {
            links.put(host, new LossyLink());
            Map<Address, Peer> relays = new LinkedHashMap<>();
            for (String node : nodeNames) {
                relays.put(socket(node, "monitor"), peer(host, node));
            }
            attached.add(AttachedVolume.start(
                    List.copyOf(relays.values()),
                    guestSocket(host),
                    null,
                    PairTls.NONE,
                    null,
                    TIMEOUT,
                    member -> Objects.requireNonNull(relays.get(member.monitor()))));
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
        starts.merge(host, 1, Integer::sum);
        NodeOptions.Builder options = NodeOptions.builder(
                        "vm1", Disks.lone(disk(host).file(), "raw"))
                .mode(Mode.SYNC)
                .state(path(host + ".state"))
                .export(guestSocket(host))
                .listen(socket(host, "target"))
                .monitor(socket(host, "monitor"))
                .ioTimeout(TIMEOUT)
                .diskDecorator(disk(host)::decorate);
        if (etcd == null) {
            String other = others(host).getFirst();
            options.peer(socket(other, "target"), socket(other, "monitor")).heartbeatTimeout(TIMEOUT);
        } else {
            options.members(host, nodeNames.stream().map(this::member).toList())
                    .minReplicas(1)
                    .arbiter(etcd.options())
                    .heartbeatTimeout(MEMBER_TIMEOUT);
        }
        nodes.put(host, ReplicaNode.start(options.build()));
    }

    private Member member(String host) {
        return new Member(
                host, socket(host, "target").toString(), socket(host, "monitor").toString());
    }

    /// Replaces a primary that was killed. Members do that themselves.
    void failOver() throws Exception {
        if (etcd == null) {
            ReplicaNode survivor = nodes.values().iterator().next();
            until(() -> survivor.status().state() == State.DEGRADED);
            survivor.failover(FailoverTo.LATEST, false);
        }
        awaitServing();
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

    /// Starts the nodes that are down, and waits until all are in sync.
    void awaitRunning() throws Exception {
        for (String host : nodeNames) {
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

    /// Waits until a primary serves, and all nodes that are up are in sync. The primary of a pair is told that its
    /// peer is down.
    void awaitServing() throws Exception {
        if (isComplete()) {
            awaitRunning();
        } else {
            for (ReplicaNode node : nodes.values()) {
                if (etcd == null && node.status().role() == Role.PRIMARY) {
                    node.goAlone();
                }
            }
            until(() -> nodes.values().stream()
                    .map(ReplicaNode::status)
                    .allMatch(it -> it.role() == Role.PRIMARY
                            ? it.state() == State.DEGRADED
                                    && Boolean.TRUE.equals(
                                            Objects.requireNonNull(it.health()).canServe())
                            : it.state() == State.RUNNING));
        }
    }

    void awaitDiskFailed(String host, boolean failed) {
        until(() -> (health(host).disk() == DiskState.FAILED) == failed);
    }

    private Status.Health health(String host) {
        return node(host).status().health();
    }

    static void until(Callable<Boolean> condition) {
        await().pollInSameThread()
                .pollInterval(Duration.ofMillis(20))
                .atMost(TIMEOUT)
                .until(condition);
    }

    /// Whether all nodes are up.
    private boolean isComplete() {
        return nodes.size() == nodeNames.size();
    }

    /// Returns the nodes that are up.
    List<String> nodes() {
        return nodeNames.stream().filter(nodes::containsKey).toList();
    }

    String primary() {
        return nodes().stream()
                .filter(host -> node(host).status().role() == Role.PRIMARY)
                .findFirst()
                .orElseThrow();
    }

    /// Returns the other nodes, whether they are up or not.
    List<String> others(String node) {
        return nodeNames.stream().filter(host -> !host.equals(node)).toList();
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

    /// Returns the member `clients` of an attached host's status.
    JsonNode clients(String host) throws IOException, InterruptedException {
        return attached.get(ATTACHED.indexOf(host))
                .execute("colo-status", Json.object())
                .path("clients");
    }

    /// Sends a write of one byte and `NBD_CMD_DISC`, and ends the stream, as libnbd's `nbd_shutdown` does.
    ///
    /// @return the error number of the reply
    int writeAndDisconnect(String host, byte value) throws IOException {
        Path path = ((Address.Unix) guestSocket(host)).path();
        try (SocketChannel channel = SocketChannel.open(UnixDomainSocketAddress.of(path))) {
            var replies = new DataInputStream(Channels.newInputStream(channel));
            replies.skipNBytes(18);
            ByteBuffer option = ByteBuffer.allocate(23).putInt(3).put("IHAVEOPT".getBytes(StandardCharsets.UTF_8));
            channel.write(option.putInt(1)
                    .putInt(3)
                    .put("vm1".getBytes(StandardCharsets.UTF_8))
                    .flip());
            replies.skipNBytes(10);
            ByteBuffer requests = ByteBuffer.allocate(57);
            requests.putInt(0x25609513)
                    .putInt(1)
                    .putLong(1)
                    .putLong(0)
                    .putInt(1)
                    .put(value);
            requests.putInt(0x25609513).putInt(2).putLong(2).putLong(0).putInt(0);
            channel.write(requests.flip());
            channel.shutdownOutput();
            replies.skipNBytes(4);
            return replies.readInt();
        }
    }

    /// Connects a client that does not reconnect.
    RemoteDevice connect(String host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(guestSocket(host), "vm1")));
    }

    private Path path(String name) {
        return directory.resolve(name);
    }

    /// Each run of a node has another socket. A node would otherwise recognise a deposed client's process, which is
    /// that of all clients here, and fence the new ones too.
    private Address guestSocket(String host) {
        return socket(host, "guest" + starts.getOrDefault(host, 0));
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
        try (etcd) {
            for (ReplicaNode node : nodes.values()) {
                node.crash();
            }
        }
    }
}
