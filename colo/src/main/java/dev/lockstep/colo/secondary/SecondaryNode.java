package dev.lockstep.colo.secondary;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.colo.Actor;
import dev.lockstep.colo.Closing;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.GuestServer;
import dev.lockstep.colo.LinkProtocol;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Job;
import dev.lockstep.colo.machine.Machine;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Moment;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.primary.GuestSteps;
import dev.lockstep.colo.primary.Lacking;
import dev.lockstep.colo.primary.Leader;
import dev.lockstep.colo.primary.Peer;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.locks.LockSupport;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A running secondary: its disk and record, its three listeners, and the [SecondaryExecutor] that do
/// what the machine decides.
///
/// After a failover it is a primary, and serves on under the same guest's edge.
public final class SecondaryNode implements Side {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Hosts that are shut down together are told so within seconds of each other; who stops this
    /// side alone is not to wait for long.
    private static final Duration PARTING_PATIENCE = Duration.ofSeconds(5);

    /// Two sides that have just started, or changed places, are a pair within this time if they have
    /// little to copy.
    private static final Duration PAIRING_PATIENCE = Duration.ofSeconds(15);

    private static final long POLL_NANOS = 20_000_000;

    private final SecondaryOptions options;
    private final Closing resources;
    private final PairNodes nodes;
    private final ColoMonitor monitor;
    private final SecondaryExecutor executor;
    private final Actor actor;
    private final SecondaryStack stack;
    private final @Nullable Settlement settlement;
    private final @Nullable ChangeOfSides change;
    private final @Nullable DivergedWrites divergedWrites;
    private final GuestServer guests;
    private volatile NbdUri targetExport;
    private volatile Address monitorAddress;

    /// What ends this node and begins another one, behind the back of who asks.
    interface ChangeOfSides {
        /// Has the other side lead, and this one follow.
        void begin() throws QmpException;

        /// The same as [Side#grow] for a node that is as `status` says.
        long grow(Status status, PairNodes.Part disk, long bytes) throws IOException, InterruptedException;
    }

    private SecondaryNode(
            SecondaryOptions options,
            @Nullable ChangeOfSides change,
            Closing resources,
            UnaryOperator<Gate> throughDisk,
            UnaryOperator<BufferStore> throughBuffers)
            throws IOException {
        this.options = options;
        this.change = change;
        this.resources = resources;
        this.targetExport = new NbdUri(options.listen(), options.name());
        this.monitorAddress = options.monitor();
        this.monitor = new ColoMonitor(() -> this);
        options.tls().check();
        // The disk first: where there is none, nothing is to be left beside it.
        this.nodes = resources.add(new PairNodes(monitor.daemon(), options.name(), options.disks()));
        StateFile state = resources.add(StateFile.open(options.state(), options.disks()));
        Peer partner = partner(options).orElse(null);
        this.settlement = partner == null ? null : new Settlement(partner, nodes.common(options.name()));
        Path kept = options.keepDiverged();
        this.divergedWrites = kept == null ? null : new DivergedWrites(kept, nodes);
        Lacking lacking = resources.add(Lacking.open(options.state(), nodes));
        BufferSource buffers = resources.add(buffers(options.buffers(), throughBuffers));
        this.executor = resources.add(new SecondaryExecutor(
                options,
                nodes,
                throughDisk.apply(nodes.disk()),
                buffers,
                firstStep(
                        options,
                        state.record().map(stored -> believed(stored, buffers)),
                        state.isOfSameDisk(),
                        lacking.wholeIn()),
                state,
                lacking,
                partner,
                monitor));
        this.actor = executor.actor();
        this.stack = executor.stack();
        this.guests = serveGuest();
    }

    /// Starts a secondary, or the primary that a failover made of it.
    ///
    /// @throws IOException with one sentence if it cannot start
    public static SecondaryNode start(SecondaryOptions options) throws IOException {
        return start(options, null);
    }

    /// Starts one that can change places with its partner.
    static SecondaryNode start(SecondaryOptions options, @Nullable ChangeOfSides change) throws IOException {
        return start(options, change, disk -> disk, buffers -> buffers);
    }

    /// Where the other side is, if this one knows it.
    static Optional<Peer> partner(SecondaryOptions options) {
        return Optional.ofNullable(options.partner()).map(it -> new Peer(it.target(), it.monitor(), options.tls()));
    }

    /// Starts one that sees its disk and its buffers through something else.
    static SecondaryNode start(
            SecondaryOptions options,
            @Nullable ChangeOfSides change,
            UnaryOperator<Gate> throughDisk,
            UnaryOperator<BufferStore> throughBuffers)
            throws IOException {
        Closing resources = new Closing();
        boolean started = false;
        try {
            SecondaryNode node = new SecondaryNode(options, change, resources, throughDisk, throughBuffers);
            node.listen();
            started = true;
            return node;
        } finally {
            if (!started) {
                resources.close();
            }
        }
    }

    private static BufferSource buffers(SecondaryOptions.Buffers place, UnaryOperator<BufferStore> through)
            throws BlockException {
        return switch (place) {
            case SecondaryOptions.Buffers.Ram _ -> BufferSource.of(through.apply(BufferStore.inMemory()));
            case SecondaryOptions.Buffers.Folder(var path) ->
                BufferSource.of(through.apply(BufferStore.inFolder(path)));
            case SecondaryOptions.Buffers.Durable(var path) -> DurableBuffers.open(new BufferFolder(path));
        };
    }

    private static DurableRecord believed(DurableRecord stored, BufferSource buffers) {
        boolean found = buffers instanceof DurableBuffers kept && kept.has(stored);
        if (namesBuffers(stored) && !found) {
            LOG.warn("the buffers of checkpoint {} are not there", stored.epoch());
        }
        return stored.found(found, buffers.isDurable());
    }

    /// Whether there should be durable buffers. A side that led, or holds half a copy, has none.
    private static boolean namesBuffers(DurableRecord stored) {
        return switch (stored.standing()) {
            case FOLLOWING, STALE, FAILING_OVER -> stored.open() && !stored.volatileBuffers();
            case PAIRED, CHECKPOINTING, ALONE, PROMOTED, INCONSISTENT -> false;
        };
    }

    private static Step firstStep(
            SecondaryOptions options, Optional<DurableRecord> stored, boolean sameDisk, Optional<Nonce> wholeIn)
            throws IOException {
        SecureRandom random = new SecureRandom();
        Nonce incarnation = new Nonce(random.nextLong(), random.nextLong());
        Moment now = new Moment(System.nanoTime(), new Nonce(random.nextLong(), random.nextLong()));
        Settings settings = new Settings(
                options.onPeerLoss(),
                options.partner() != null,
                options.ioTimeout().toNanos(),
                !options.buffers().outlivesProcess(),
                sameDisk,
                wholeIn,
                options.checkpoints(),
                options.arbiter() != null);
        StartDecision decision = options.partner() == null
                ? StartDecision.decide(stored, Role.SECONDARY, options.force())
                : StartDecision.decide(stored, options.force());
        return switch (decision) {
            case StartDecision.Follow follow ->
                Machine.startSecondary(follow, settings, stored, options.force(), incarnation, now);
            case StartDecision.ServeOn serveOn ->
                Machine.startPromoted(serveOn, settings, stored.orElseThrow(), incarnation, now);
            case StartDecision.Refuse(String reason) -> throw new IOException(reason);
            case StartDecision.Join _ -> throw new IllegalStateException("a secondary does not ask to join");
        };
    }

    private GuestServer serveGuest() throws IOException {
        Gate guest = nodes.serve(new GuestSteps(stack.guest()), stack.hiddenView(), options.buffers());
        GuestServer server = new GuestServer(
                monitor.daemon(), nodes, guest, null, options.tls(), options.export(), this::admitsGuests);
        resources.add(monitor.daemon());
        resources.add(() -> server.close(() -> stack.refuseGuest("this side has stopped")));
        return server;
    }

    /// Where roles change by themselves, a guest may come to the side that follows by mistake. It is let
    /// in only where a manager takes the checkpoints, each of which drops what it wrote.
    private boolean admitsGuests() {
        return settlement == null
                || executor.leader() != null
                || (options.checkpoints().equals(Checkpoints.WHEN_ASKED)
                        && actor.node().hasCheckpoint());
    }

    private void listen() throws IOException {
        monitor.offer(new Asked());
        resources.add(monitor);
        actor.start();
        targetExport = new NbdUri(
                executor.listen(options.listen()), options.name(), options.tls().uri(options.listen()));
        monitorAddress = monitor.listen(options.monitor(), options.tls());
        if (settlement != null && actor.node().role() == Role.PRIMARY) {
            settlement.requireSoleLeader();
        }
        guests.listen(options.export());
        if (settlement != null) {
            Thread.ofVirtual().name("colo-settle").start(() -> settlement.settle(actor));
        }
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    @Override
    public Status status() {
        Node node = actor.node();
        Leader leader = executor.leader();
        return new Status(
                options.name(),
                node.role(),
                node.state(),
                node.record().map(DurableRecord::epoch).orElse(0L),
                node.record()
                        .map(DurableRecord::identity)
                        .map(Identity::generation)
                        .map(Nonce::toString)
                        .orElse(null),
                node.inSync(),
                node.holdsWrites(),
                stack.bufferedBytes(),
                stack.hiddenBytes(),
                leader == null || node.state() == State.FAILING_OVER
                        ? options.buffers().outlivesProcess() ? "durable" : "volatile"
                        : null,
                leader == null ? bufferUse() : node.buffers().orElse(null),
                peer(node, leader),
                leader == null ? null : leader.progress().orElse(null),
                actor.trouble(),
                Advice.of(node).orElse(null),
                guests.disks(),
                targetExport.format(),
                monitorAddress.toString(),
                Status.Policy.of(node));
    }

    private BufferUse bufferUse() {
        return new BufferUse(stack.bufferedBytes(), options.bufferLimitBytes());
    }

    private Status.@Nullable Peer peer(Node node, @Nullable Leader leader) {
        String address = (leader == null ? partner(options) : leader.peer())
                .map(peer -> peer.monitor().toString())
                .orElse(leader == null ? executor.primaryAddress() : null);
        return address == null ? null : new Status.Peer(address, node.hearsPeer(), lastHeardMs(node));
    }

    @Override
    public long checkpoint() throws IOException, InterruptedException {
        actor.order(new Order.Checkpoint());
        return actor.node().record().map(DurableRecord::epoch).orElse(0L);
    }

    @Override
    public FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException {
        Long heard = lastHeardMs(actor.node());
        actor.order(new Order.Failover(to, force));
        return new FailoverOutcome(executor.droppedBytes(), heard);
    }

    @Override
    public void resync(NbdUri secondary, Address secondaryMonitor, boolean force)
            throws IOException, InterruptedException {
        Leader leader = executor.leader();
        if (leader == null) {
            actor.order(new Order.Resync(force));
        } else {
            leader.resync().order(actor, new Peer(secondary, secondaryMonitor, options.tls()), force);
        }
    }

    @Override
    public Verified verify(long offset, boolean repair) throws IOException {
        awaitPair();
        return leader().pair().verify(offset, repair);
    }

    @Override
    public void switchover() throws QmpException {
        awaitPair();
        Node node = actor.node();
        if (change == null) {
            throw new QmpException(Leader.SETTLED_BY_OPERATORS);
        }
        if (node.role() != Role.PRIMARY || node.state() != State.RUNNING) {
            throw new QmpException("only the primary of a running pair hands over, and this side is %s, %s"
                    .formatted(status().roleLabel(), node.state().label()));
        }
        String trouble = actor.trouble();
        if (options.arbiter() != null && trouble != null) {
            throw new QmpException("the other side would not lead: " + trouble);
        }
        change.begin();
    }

    @Override
    public long grow(String disk, long bytes) throws IOException, InterruptedException {
        if (change == null) {
            throw new QmpException(Leader.GROWN_BY_OPERATORS);
        }
        PairNodes.Part part = nodes.part(disk);
        if (part.edge().size() < bytes) {
            awaitPair();
        }
        return change.grow(status(), part, bytes);
    }

    /// Gives a side that leads, or led last, the time to take its partner on.
    private void awaitPair() {
        long deadline = System.nanoTime() + PAIRING_PATIENCE.toNanos();
        while (settlement != null
                && !actor.isEnded()
                && actor.node().state() != State.RUNNING
                && actor.node().record().filter(it -> it.role() == Role.PRIMARY).isPresent()
                && System.nanoTime() - deadline < 0) {
            LockSupport.parkNanos(POLL_NANOS);
        }
    }

    @Override
    public void goAlone() throws IOException, InterruptedException {
        actor.order(new Order.GoAlone());
    }

    @Override
    public Pause lastPause() throws QmpException {
        return leader().pauses().last();
    }

    private Leader leader() throws QmpException {
        Leader leader = executor.leader();
        if (leader == null) {
            throw new QmpException("this side is a secondary; ask its primary");
        }
        return leader;
    }

    @Override
    public List<NbdUri> guestExports() {
        return guests.uris();
    }

    /// Where the joined primary writes to, with the port that was chosen.
    public NbdUri targetExport() {
        return targetExport;
    }

    @Override
    public void awaitQuit() throws IOException, InterruptedException {
        Optional<String> failure = executor.awaitEnd();
        if (failure.isPresent()) {
            throw new IOException(failure.get());
        }
    }

    @Override
    public void close() throws IOException {
        try {
            if (!actor.isEnded()) {
                if (actor.node().state() == State.RUNNING && executor.leader() == null) {
                    LOG.warn(
                            "waits up to {} s for the primary to stop too, which spares the pair a copy",
                            PARTING_PATIENCE.toSeconds());
                }
                long latest = System.nanoTime() + PARTING_PATIENCE.toNanos();
                Optional<String> refusal = actor.ask(new Order.Quit(latest));
                if (refusal.isPresent()) {
                    throw new IOException("it did not stop cleanly: " + refusal.get());
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            resources.close();
        }
    }

    /// Whether this side has ended because the other one leads.
    boolean wasOutranked() {
        return actor.isEnded()
                && (actor.node().job() instanceof Job.Claiming || actor.node().holdsWrites());
    }

    private static @Nullable Long lastHeardMs(Node node) {
        return node.liveness().silentMillis(System.nanoTime());
    }

    /// What the primary asks, and when it is heard.
    private final class Asked implements LinkProtocol.Secondary {
        @Override
        public Message.Reply call(Message.Request request) throws IOException, InterruptedException {
            Message.Reply reply = actor.call(request);
            if (!(reply instanceof Message.Known known)) {
                return reply;
            }
            // Whoever overwrites this disk asks first, and has changed nothing yet if that takes too long.
            Optional<Diverged> diverged = executor.lacking().diverged();
            if (divergedWrites != null && diverged.isPresent() && known.record().isPresent()) {
                divergedWrites.keep(known.record().get(), diverged.get().regions());
            }
            return known.with(diverged);
        }

        @Override
        public void heard(Nonce session, Caller caller) {
            executor.heard(session, caller);
        }

        @Override
        public BufferUse buffers() {
            return bufferUse();
        }

        @Override
        public LinkProtocol.Common common() {
            return nodes.common(options.name());
        }
    }
}
