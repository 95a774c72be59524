package dev.lockstep.colo.junit;

import dev.lockstep.block.Closer;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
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
import java.util.stream.Stream;

/// The replicated pair of one test: two nodes in this process, and the network between them. See [WithPair].
public final class TestPair {
    static final String NAME = "disk";

    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(10);

    private final WithPair settings;
    private final Path directory = Files.createTempDirectory("pair");
    private final List<Relay> relays = new ArrayList<>();
    private final TestNode a;
    private final TestNode b;

    TestPair(WithPair settings) throws IOException {
        this.settings = settings;
        a = createNode("a", "b");
        b = createNode("b", "a");
    }

    private TestNode createNode(String name, String peer) {
        Path disk = directory.resolve(name + ".raw");
        NodeOptions.Builder options = NodeOptions.builder(NAME, Disks.lone(disk, "raw"))
                .mode(settings.mode())
                .onPeerLoss(settings.onPeerLoss())
                .heartbeatTimeout(Duration.ofMillis(settings.heartbeatTimeoutMillis()))
                .listen(socket(name + ".target"))
                .monitor(socket(name + ".monitor"))
                .peer(socket(peer + ".target.relay"), socket(peer + ".monitor.relay"));
        if (settings.mode() != Mode.SYNC) {
            options.buffers(new Buffers.Durable(directory.resolve(name + ".buffers")));
        }
        return new TestNode(name, disk, options);
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    void start() throws IOException, InterruptedException {
        for (String name : List.of("a", "b")) {
            try (RandomAccessFile disk =
                    new RandomAccessFile(directory.resolve(name + ".raw").toFile(), "rw")) {
                disk.setLength(settings.size());
            }
            for (String socket : List.of(name + ".target", name + ".monitor")) {
                relays.add(new Relay(directory.resolve(socket + ".relay"), directory.resolve(socket)));
            }
        }
        b.restart();
        a.restart();
        Side.FailoverOutcome _ = a.node().failover(FailoverTo.LATEST, true);
        awaitInSync();
    }

    /// Returns the node that is the primary when the test starts.
    public TestNode a() {
        return a;
    }

    /// Returns the node that is the secondary when the test starts.
    public TestNode b() {
        return b;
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
        List<TestNode> found = Stream.of(a, b)
                .filter(node -> node.isRunning() && node.status().role() == role)
                .toList();
        if (found.size() != 1) {
            throw new IllegalStateException(
                    "%d running nodes have the role %s; use a() or b()".formatted(found.size(), role));
        }
        return found.getFirst();
    }

    /// Drops all traffic between the nodes until [#heal]. Clients can still reach both.
    public void partition() {
        relays.forEach(Relay::partition);
    }

    /// Ends a partition. The nodes reconnect automatically.
    public void heal() {
        relays.forEach(Relay::heal);
    }

    /// Waits until both nodes are connected and their disks are in sync.
    ///
    /// @throws AssertionError after a minute
    public void awaitInSync() throws InterruptedException {
        List<Status> _ = poll(
                "the pair to be in sync",
                () -> List.of(a.status(), b.status()),
                both -> both.stream().allMatch(status -> status.state() == State.RUNNING && status.inSync()));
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
        try (Closer all = new Closer()) {
            all.add(this::deleteFiles);
            relays.forEach(all::add);
            Stream.of(a, b).filter(TestNode::isRunning).forEach(node -> all.add(node::crash));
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
