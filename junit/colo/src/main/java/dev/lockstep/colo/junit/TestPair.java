package dev.lockstep.colo.junit;

import dev.lockstep.block.Closer;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The replicated pair of one test: two or more nodes in this process, and the network between them. See [WithPair].
public final class TestPair {
    static final String NAME = "disk";

    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(10);

    private final WithPair settings;
    private final Path directory = Files.createTempDirectory("pair");
    private final List<Relay> relays = new ArrayList<>();
    private final List<TestNode> nodes = new ArrayList<>();
    private final Closer arbiter = new Closer();
    private volatile boolean partitioned;

    /// When the last partition ended, as [System#nanoTime] has it.
    private volatile long healedNanos = System.nanoTime();

    TestPair(WithPair settings) throws IOException {
        this.settings = settings;
    }

    private TestNode createNode(String name, List<Member> members, @Nullable ArbiterOptions etcd) {
        Path disk = directory.resolve(name + ".raw");
        NodeOptions.Builder options = NodeOptions.builder(NAME, Disks.lone(disk, "raw"))
                .mode(settings.mode())
                .onPeerLoss(settings.onPeerLoss())
                .heartbeatTimeout(Duration.ofMillis(settings.heartbeatTimeoutMillis()))
                .listen(socket(name + ".target"))
                .monitor(socket(name + ".monitor"))
                .arbiter(etcd);
        if (members.size() == 2) {
            Member peer = members.get(name.equals("a") ? 1 : 0);
            options.peer(Address.parse(peer.listen()), Address.parse(peer.monitor()));
        } else {
            options.members(name, members);
        }
        if (settings.mode() != Mode.SYNC) {
            options.buffers(new Buffers.Durable(directory.resolve(name + ".buffers")));
        }
        boolean continuesAlone =
                settings.onPeerLoss() == OnPeerLoss.CONTINUE && etcd == null && settings.mode() != Mode.COLO;
        return new TestNode(name, disk, options, continuesAlone);
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    void start() throws IOException, InterruptedException {
        if (settings.members() < 2 || settings.members() > Membership.MEMBERS_MAX) {
            throw new IllegalArgumentException(
                    "@WithPair takes 2 to %d members, not %d".formatted(Membership.MEMBERS_MAX, settings.members()));
        }
        List<Member> members = IntStream.range(0, settings.members())
                .mapToObj(index -> Character.toString('a' + index))
                .map(name -> new Member(
                        name,
                        socket(name + ".target.relay").toString(),
                        socket(name + ".monitor.relay").toString()))
                .toList();
        ArbiterOptions etcd = members.size() == 2
                ? null
                : arbiter.add(new TestArbiter(directory)).await();
        for (Member member : members) {
            String name = member.name();
            nodes.add(createNode(name, members, etcd));
            try (RandomAccessFile disk =
                    new RandomAccessFile(directory.resolve(name + ".raw").toFile(), "rw")) {
                disk.setLength(settings.size());
            }
            for (String socket : List.of(name + ".target", name + ".monitor")) {
                relays.add(new Relay(directory.resolve(socket + ".relay"), directory.resolve(socket)));
            }
        }
        for (TestNode node : nodes.reversed()) {
            node.restart();
        }
        Side.FailoverOutcome _ = a().node().failover(FailoverTo.LATEST, true);
        awaitInSync();
    }

    /// Returns the node that is the primary when the test starts.
    public TestNode a() {
        return nodes.getFirst();
    }

    /// Returns the node that is the first secondary when the test starts.
    public TestNode b() {
        return nodes.get(1);
    }

    /// Returns the third node.
    ///
    /// @throws IllegalStateException if there are only two
    public TestNode c() {
        if (nodes.size() == 2) {
            throw new IllegalStateException("a pair has no third node; use @WithPair(members = 3)");
        }
        return nodes.get(2);
    }

    /// Returns all nodes, beginning with [#a]. With more than two, their member names are `a`, `b`, `c` and so on.
    public List<TestNode> nodes() {
        return List.copyOf(nodes);
    }

    /// Returns the running node that is the primary now.
    ///
    /// @throws IllegalStateException unless there is exactly one
    public TestNode primary() {
        return only(Role.PRIMARY);
    }

    /// Returns the running node that is the secondary now.
    ///
    /// @throws IllegalStateException unless there is exactly one
    public TestNode secondary() {
        return only(Role.SECONDARY);
    }

    private TestNode only(Role role) {
        List<TestNode> found = nodes.stream()
                .filter(node -> node.isRunning() && node.status().role() == role)
                .toList();
        if (found.size() != 1) {
            throw new IllegalStateException(
                    "%d running nodes have the role %s; use a(), b() or nodes()".formatted(found.size(), role));
        }
        return found.getFirst();
    }

    /// Drops all traffic between the nodes until [#heal]. Clients can still reach them, and they can reach etcd.
    public void partition() {
        partitioned = true;
        relays.forEach(Relay::partition);
    }

    /// Ends a partition. The nodes reconnect automatically.
    public void heal() {
        relays.forEach(Relay::heal);
        healedNanos = System.nanoTime();
        partitioned = false;
    }

    /// Waits until all nodes are connected and their disks are in sync. That is never the case during a partition, even
    /// if the nodes have not noticed it yet.
    ///
    /// @throws AssertionError after a minute
    public void awaitInSync() throws InterruptedException {
        List<Status> _ = poll(
                partitioned ? "heal(), and for the pair to be in sync" : "the pair to be in sync",
                () -> nodes.stream().map(TestNode::status).toList(),
                all -> all.stream().allMatch(this::isInSync));
    }

    /// A node that has received nothing since a partition still reports its earlier state.
    private boolean isInSync(Status status) {
        Long silentMs = status.peer() == null ? null : status.peer().lastHeardMs();
        return !partitioned
                && status.state() == State.RUNNING
                && status.inSync()
                && silentMs != null
                && Duration.ofMillis(silentMs + 1).toNanos() < System.nanoTime() - healedNanos;
    }

    static <T> T poll(String what, Supplier<T> value, Predicate<T> condition) throws InterruptedException {
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        for (T last = value.get(); ; last = value.get()) {
            if (condition.test(last)) {
                return last;
            }
            if (System.nanoTime() - deadline > 0) {
                throw new AssertionError(
                        "waited %d s for %s; the last status was %s".formatted(TIMEOUT.toSeconds(), what, last));
            }
            Thread.sleep(POLL_INTERVAL);
        }
    }

    /// Stops the nodes and deletes their files.
    void finish() throws IOException {
        nodes.forEach(node -> node.faults.clear());
        try (Closer all = new Closer()) {
            all.add(this::deleteFiles);
            all.add(arbiter);
            relays.forEach(all::add);
            nodes.stream().filter(TestNode::isRunning).forEach(node -> all.add(node::crash));
        }
    }

    private void deleteFiles() throws IOException {
        try (Stream<Path> files = Files.walk(directory)) {
            for (Path file : files.toList().reversed()) {
                Files.delete(file);
            }
        }
    }
}
