package dev.lockstep.colo.node;

import dev.lockstep.block.Closer;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.ChecksumWarning;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.PairScrub;
import dev.lockstep.colo.primary.PrimaryExecutor;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.colo.protocol.ArbiterComparison;
import dev.lockstep.colo.store.DiskMarks;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.volume.VhostUserSocket;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One running node of a replicated pair, in either role.
///
/// The role is state: the export, the monitor and the disks stay open when it changes. All methods may be
/// called from any thread, and block until the operation is complete.
public final class ReplicaNode implements Side, MemberNode {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.pair");

    /// How long a secondary that is stopped waits for its primary to stop too.
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(5);

    /// How long a command that needs a running pair waits for one, after a start or a role change.
    private static final Duration PAIRING_TIMEOUT = Duration.ofSeconds(15);

    private final NodeOptions options;
    private final Closer resources;
    private final Semaphore releasing = new Semaphore(1);
    private final ColoMonitor monitor;
    private final PairNodes nodes;
    final NodeExecutor executor;
    private final Actor actor;
    private final PeerRequests peerRequests;
    private final NodeResync resyncs;

    /// Null in a cluster, which schedules the scrubs of all its volumes.
    private final @Nullable PairScrub scrub;

    private volatile @Nullable NbdUri targetExport;
    private volatile Address monitorAddress;

    /// Whether the node is being stopped on request, so that its end is no failure.
    private volatile boolean closing;

    private ReplicaNode(NodeOptions options, NodeHost.@Nullable Hosting hosting, Closer resources) throws IOException {
        this.options = options;
        this.resources = resources;
        monitorAddress = options.monitor;
        options.tls.check();
        monitor = new ColoMonitor(() -> this);
        if (hosting == null) {
            // A disk may itself be a quorum.
            monitor.daemon().scheduleScrubs(options.scrub.schedule());
        }
        // The disks are opened first, so that no state file is left beside a disk that does not exist.
        DiskMarks marks = DiskMarks.read(options.disks);
        Closer disks = resources.add(new Closer());
        nodes = disks.add(new PairNodes(monitor.daemon(), options.name, marks.withRecordedFormats(options.state)));
        Optional<Map<String, Long>> sizes = StateFile.sizes(options.state);
        if (sizes.isPresent()) {
            nodes.surplus.restore(sizes.get(), WriteIntentFile.recordedDiskBytes(StateFile.bitmap(options.state)));
        }
        StateFile stateFile =
                StateFile.open(options.state, marks.withFormats(nodes.formats()), nodes::capacities, nodes.disk());
        resources.add(() -> {
            // The state file records the disks' modification times, so it is closed after them.
            try (stateFile) {
                disks.close();
            }
        });
        if (hosting == null) {
            NodeStart.checkKey(options, nodes, stateFile);
            StateFile.markImages(options.state, options.disks);
        }
        stateFile.maintainSizes(nodes.surplus::sizes);
        executor = new NodeExecutor(options, hosting, monitor, nodes, stateFile, resources);
        actor = resources.add(executor.actor());
        resyncs = new NodeResync(options, executor);
        peerRequests = new PeerRequests(options, executor, nodes);
        if (options.listen != null) {
            monitor.offer(peerRequests);
        }
        scrub = hosting == null ? startScrubs() : null;
        resources.add(monitor);
    }

    private PairScrub startScrubs() {
        PairScrub started = resources.add(
                new PairScrub(options.name, options.state, options.scrub, this::findPrimary, executor.peer()));
        monitor.register(List.of(started.command()));
        return started;
    }

    /// Starts a node, and returns when its export accepts clients. A node with the role primary returns
    /// once it has joined its secondary or may serve alone.
    ///
    /// @throws IOException if it cannot start
    public static ReplicaNode start(NodeOptions options) throws IOException, InterruptedException {
        return start(options, node -> node);
    }

    /// Builds something around a node that does not listen yet.
    @FunctionalInterface
    public interface Wrapper<T> {
        T wrap(ReplicaNode node) throws IOException;
    }

    /// Starts a node as [#start(NodeOptions)] does, and returns what the wrapper has built. Commands that
    /// the wrapper adds are there for the monitor's first client.
    public static <T> T start(NodeOptions options, Wrapper<T> wrapper) throws IOException, InterruptedException {
        return start(options, null, wrapper);
    }

    /// @param hosting null for a node with listeners of its own
    static <T> T start(NodeOptions options, NodeHost.@Nullable Hosting hosting, Wrapper<T> wrapper)
            throws IOException, InterruptedException {
        Closer resources = new Closer();
        try {
            ReplicaNode node = new ReplicaNode(options, hosting, resources);
            T wrapped = wrapper.wrap(node);
            node.listen(hosting != null);
            return wrapped;
        } catch (IOException | InterruptedException | RuntimeException e) {
            try {
                resources.close();
            } catch (IOException suppressed) {
                e.addSuppressed(suppressed);
            }
            throw e;
        }
    }

    private void listen(boolean hosted) throws IOException, InterruptedException {
        NodeExports exports = executor.exports();
        if (options.listen != null) {
            targetExport = exports.listenForPeers();
        }
        if (!hosted) {
            monitorAddress = monitor.listen(options.monitor, options.tls);
        }
        // A taken address is found before a join changes what the peer has stored.
        exports.listen(resources);
        actor.start();
        executor.awaitReady();
        executor.reporter().enableHooks();
    }

    Optional<ArbiterComparison> arbiterComparison() {
        return actor.arbiterComparison();
    }

    ColoMonitor monitor() {
        return monitor;
    }

    /// Returns the node as the supervisor of a virtual machine uses it.
    ///
    /// @throws IllegalStateException if it was not configured with [NodeOptions.Builder#supervised]
    public SupervisedNode supervised() {
        if (!options.settings.supervised()) {
            throw new IllegalStateException("the node was not configured for a supervisor");
        }
        return new SupervisedNode(options, executor, monitor, new NodeResize(options, executor, nodes));
    }

    /// Also exports a disk as a vhost-user-blk device, until the node is closed.
    public void serve(VhostUserSocket socket) throws IOException {
        executor.exports().serve(socket);
    }

    @Override
    public List<NbdUri> guestExports() {
        return executor.exports().clients().uris();
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    @Override
    public Status status() {
        return new NodeStatus(options, executor, nodes, scrub == null ? null : scrub.status())
                .of(peerRequests.primaryAddress(), targetExport, monitorAddress);
    }

    @Override
    public long checkpoint() throws IOException, InterruptedException {
        actor.order(new Order.Checkpoint());
        return actor.node().epoch();
    }

    @Override
    public FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException {
        Long lastHeardMs = NodeStatus.lastHeardMs(actor.node());
        if (force && executor.checksums().mayBeTampered) {
            executor.checksums().acceptChanges();
        }
        new NodeResize(options, executor, nodes).fitToPeers(force);
        actor.order(new Order.Failover(to, force));
        return new FailoverOutcome(executor.path().droppedBytes(), lastHeardMs);
    }

    @Override
    public FailoverTo defaultFailoverTarget() {
        return actor.node().defaultTarget();
    }

    @Override
    public void resync(NbdUri secondary, Address secondaryMonitor, boolean force)
            throws IOException, InterruptedException {
        resyncs.resync(secondary, secondaryMonitor, force);
    }

    @Override
    public void resync(boolean force) throws IOException, InterruptedException {
        resyncs.resync(force);
    }

    @Override
    public long resyncRate() {
        return executor.resyncRate();
    }

    @Override
    public void setResyncRate(long bytesPerSecond) throws QmpException {
        resyncs.setRate(bytesPerSecond);
    }

    @Override
    public Verified verify(long offset, boolean repair) throws IOException {
        return verify(VerifyRequest.of(offset, repair)).verified();
    }

    @Override
    public Verified repair(long offset, String preferred) throws IOException {
        return verify(VerifyRequest.preferring(offset, preferred)).verified();
    }

    @Override
    public VerifyStep verify(VerifyRequest request) throws IOException {
        awaitRunningPair();
        VerifyStep step = primary().verify(request);
        if (scrub != null) {
            scrub.countVerification(request.offset(), step);
        }
        return step;
    }

    @Override
    public void switchover() throws QmpException {
        awaitRunningPair();
        NodeSwitchover.run(options, executor, Optional.empty());
    }

    @Override
    public void switchover(String member) throws QmpException {
        awaitRunningPair();
        NodeSwitchover.run(options, executor, Optional.of(member));
    }

    /// Returns the newest membership record that this node has seen; empty for a pair.
    @Override
    public Optional<Membership> membership() {
        return actor.node().membership();
    }

    @Override
    public Optional<String> damage() {
        return executor.damage().unrepaired();
    }

    @Override
    public Optional<Integrity> integrity() {
        return executor.checksums().integrity();
    }

    @Override
    public Optional<ChecksumWarning> checksumWarning() {
        return executor.checksums().warning();
    }

    /// Returns the state of every member; nothing for a pair.
    @Override
    public List<MemberStatus> members() {
        return actor.node().members();
    }

    /// Returns what this member's disk has; nothing for a pair.
    @Override
    public Optional<CopyStatus> copyStatus() {
        return actor.node().copyStatus();
    }

    /// Returns the snapshots of a member.
    @Override
    public ReplicaSnapshots snapshots() {
        return new NodeSnapshots(options.name, actor, executor.journal(), executor.damage());
    }

    @Override
    public void addMember(Member member) throws IOException, InterruptedException {
        try {
            NodeOptionRules.checkAddresses(member);
        } catch (IllegalArgumentException e) {
            throw new QmpException("cannot add the member %s: %s".formatted(member.name(), e.getMessage()));
        }
        change(new Order.AddMember(member));
    }

    @Override
    public void removeMember(String name, boolean force) throws IOException, InterruptedException {
        if (!force) {
            // After a switchover the members join one by one, and the check for enough copies counts only those.
            boolean _ = actor.await(
                    node -> !node.hasMembers() || node.role() != Role.PRIMARY || node.state() != State.WAITING,
                    PAIRING_TIMEOUT.toNanos());
        }
        change(new Order.RemoveMember(name, force));
    }

    @Override
    public void setMinReplicas(int count) throws IOException, InterruptedException {
        change(new Order.SetMinReplicas(count));
    }

    @Override
    public void setAddresses(List<Member> members) throws IOException, InterruptedException {
        change(new Order.SetAddresses(members));
    }

    @Override
    public void setWriters(Set<String> hosts) throws IOException, InterruptedException {
        change(new Order.SetWriters(Set.copyOf(hosts)));
        executor.exports().awaitFenced();
    }

    private void change(Order.Change order) throws IOException, InterruptedException {
        if (!actor.node().hasMembers()) {
            awaitRunningPair();
        }
        actor.order(order);
    }

    @Override
    public long grow(String disk, long bytes) throws IOException, InterruptedException {
        int header = options.keyTag.headerBytes();
        return new NodeResize(options, executor, nodes).grow(disk, bytes + header, this::awaitRunningPair) - header;
    }

    /// Gives a node that is the primary, or was when it stopped, the time to join its peer.
    private void awaitRunningPair() {
        if (options.settings.negotiates()) {
            boolean _ = actor.await(
                    node -> node.state() == State.RUNNING
                            || (node.hasMembers()
                                    && (node.role() == Role.PRIMARY ? !node.holdsWrites() : node.isConnected()))
                            || node.record()
                                    .filter(it -> it.role() == Role.PRIMARY)
                                    .isEmpty(),
                    PAIRING_TIMEOUT.toNanos());
        }
    }

    @Override
    public void goAlone() throws IOException, InterruptedException {
        if (actor.node().session().isPresent() && actor.node().role() == Role.PRIMARY) {
            executor.reporter().expectGoingAlone();
        }
        actor.order(new Order.GoAlone());
    }

    @Override
    public Pause lastPause() throws QmpException {
        return primary().lastPause();
    }

    private PrimaryExecutor primary() throws QmpException {
        return findPrimary()
                .orElseThrow(() -> new QmpException("this node is the secondary; run the command on the primary"));
    }

    private Optional<PrimaryExecutor> findPrimary() {
        return Optional.ofNullable(executor.path().primary())
                .filter(_ -> actor.node().role() != Role.SECONDARY);
    }

    @Override
    public void awaitQuit() throws IOException, InterruptedException {
        monitor.daemon().awaitQuit();
        Optional<String> failure = actor.isEnded() ? actor.awaitEnd().filter(_ -> !closing) : Optional.empty();
        if (failure.isPresent()) {
            throw new IOException(failure.get());
        }
    }

    /// Makes [#awaitQuit] return, as the monitor's `quit` does.
    public void quit() {
        monitor.daemon().quit();
    }

    /// Stops without notifying the peer, flushing or storing a clean stop, as if the process had been killed.
    public void crash() throws IOException {
        closing = true;
        executor.crashed = true;
        executor.checksums().abandon();
        executor.journal().device().ifPresent(SnapshotDevice::abandon);
        actor.close();
        executor.peer().close();
        // This wakes the node's owner, which must find nothing left to stop cleanly.
        monitor.daemon().quit();
        release();
    }

    /// Separates a node whose stop hangs from its peers and its host, without I/O on its disks.
    void abandon() {
        actor.close();
        executor.peer().close();
        monitor.close();
        executor.exports().abandon(() -> executor.path().fail("this node has stopped"));
    }

    /// Two threads that took turns at the stack would close a disk while the path above it still drains.
    private void release() throws IOException {
        releasing.acquireUninterruptibly();
        try (Closeable _ = releasing::release) {
            resources.close();
        }
    }

    /// Stops cleanly, or fails after three I/O time-outs and at least 30 s. The commit of a failover is always awaited.
    @Override
    public void close() throws IOException {
        Duration timeout = Collections.max(List.of(Shutdown.TIMEOUT, options.ioTimeout.multipliedBy(3)));
        new Shutdown(
                        Map.of(options.name, executor.exports().withLastFlush(this::closeUnbounded)),
                        Thread.ofPlatform().daemon().factory())
                .await(
                        timeout,
                        nodes::prepareStop,
                        () -> actor.node().state() == State.FAILING_OVER
                                && !actor.node().hasMembers());
    }

    void closeUnbounded() throws IOException {
        closing = true;
        monitor.daemon().quit();
        try (Closeable _ = this::release) {
            if (!actor.isEnded()) {
                stop();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("interrupted while stopping", e);
        }
    }

    private void stop() throws IOException, InterruptedException {
        if (actor.node().state() == State.RUNNING
                && actor.node().role() == Role.SECONDARY
                && !actor.node().hasMembers()) {
            LOG.info(
                    "{}: waiting up to {} s for the primary to stop too, which avoids a resync",
                    options.name,
                    STOP_TIMEOUT.toSeconds());
        }
        if (executor.path().outOfSync().markedBytes() > 0) {
            actor.post(new Event.Marked());
        }
        Optional<String> refusal = actor.ask(new Order.Quit(System.nanoTime() + STOP_TIMEOUT.toNanos()));
        if (refusal.isPresent()) {
            throw new IOException("the node did not stop cleanly: " + refusal.get());
        }
    }
}
