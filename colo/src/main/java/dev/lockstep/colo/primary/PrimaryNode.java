package dev.lockstep.colo.primary;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Actor;
import dev.lockstep.colo.Closing;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.ColoMonitor.ExitReason;
import dev.lockstep.colo.GuestServer;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.PrimaryOptions;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Machine;
import dev.lockstep.colo.machine.Moment;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.control.Daemon;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.security.SecureRandom;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;

/// A primary as it runs: the disk, the durable record, the guest's export, the monitor, and the
/// actor that runs the machine with a [Leader] as its executor.
public final class PrimaryNode implements Side {
    private final PrimaryOptions options;

    private final Closing resources = new Closing();

    private final CountDownLatch ready = new CountDownLatch(1);
    private final Leader leader;
    private final Actor actor;
    private final ColoMonitor monitor;
    private final Daemon daemon;
    private final Address monitorAddress;
    private final GuestServer guests;
    private volatile boolean goingAlone;
    private volatile boolean exiting;

    /// Starts a primary, and returns once it has joined (with a full sync, once the copy has begun)
    /// and serves its guest.
    ///
    /// @throws IOException with one sentence that says why it does not start
    public static PrimaryNode start(PrimaryOptions options) throws IOException, InterruptedException {
        PrimaryNode node = new PrimaryNode(options);
        boolean serving = false;
        try {
            node.awaitReady();
            serving = true;
            return node;
        } finally {
            if (!serving) {
                node.resources.close();
            }
        }
    }

    private PrimaryNode(PrimaryOptions options) throws IOException {
        this.options = options;
        boolean complete = false;
        try {
            options.tls().check();
            monitor = new ColoMonitor(() -> this);
            daemon = monitor.daemon();
            // The disk first: where there is none, nothing is to be left beside it.
            PairNodes nodes = resources.add(new PairNodes(daemon, options.name(), options.disks()));
            StateFile state = resources.add(StateFile.open(options.state(), options.disks()));
            Optional<DurableRecord> stored = state.record();
            if (StartDecision.decide(stored, Role.PRIMARY, options.force())
                    instanceof StartDecision.Refuse(String reason)) {
                throw new IOException(reason);
            }
            Lacking lacking = resources.add(Lacking.open(options.state(), nodes));
            leader = new Leader(
                    nodes,
                    nodes.disk(),
                    lacking,
                    Gate::new,
                    new Peer(options.secondary(), options.secondaryMonitor(), options.tls()),
                    options.ioTimeout(),
                    event -> actor().post(event),
                    monitor::report);
            resources.add(leader);
            resources.add(daemon);
            // Until there is a decision, requests of early guests wait.
            leader.carryOut(new Action.ShutGuest());
            guests = serveGuest(nodes);
            resources.add(monitor);
            monitorAddress = monitor.listen(options.monitor(), options.tls());
            SecureRandom random = new SecureRandom();
            actor = new Actor(
                    options.name(),
                    Machine.startPrimary(
                            settings(state.isOfSameDisk(), lacking.wholeIn()),
                            stored,
                            options.sync(),
                            options.force(),
                            nonce(random),
                            new Moment(System.nanoTime(), nonce(random))),
                    lacking.storeWith(state),
                    options.arbiter(),
                    new Executor());
            resources.add(actor);
            actor.start();
            complete = true;
        } finally {
            if (!complete) {
                resources.close();
            }
        }
    }

    private Actor actor() {
        return actor;
    }

    private Settings settings(boolean sameDisk, Optional<Nonce> wholeIn) {
        return new Settings(
                options.onPeerLoss(),
                options.autoResync(),
                options.ioTimeout().toNanos(),
                true,
                sameDisk,
                wholeIn,
                options.checkpoints(),
                options.arbiter() != null);
    }

    private static Nonce nonce(SecureRandom random) {
        return new Nonce(random.nextLong(), random.nextLong());
    }

    private GuestServer serveGuest(PairNodes nodes) throws IOException {
        Gate guest = leader.guest();
        nodes.lead();
        GuestServer server = new GuestServer(
                daemon,
                nodes,
                nodes.serve(new GuestSteps(guest)),
                leader.pair().lacking(),
                options.tls(),
                options.export(),
                () -> true);
        resources.add(() -> server.close(() -> guest.fail(Leader.stopped())));
        server.listen(options.export());
        return server;
    }

    private void awaitReady() throws IOException, InterruptedException {
        ready.await();
        if (exiting) {
            throw new IOException(actor.awaitEnd().orElse("the start was broken off"));
        }
    }

    /// Carries out what the machine decides.
    private final class Executor implements Actor.Executor {
        @Override
        public void installed(Node node) {
            leader.installed(node);
        }

        @Override
        public void carryOut(Action action) {
            if (leader.carryOut(action)) {
                return;
            }
            switch (action) {
                case Action.Ready() -> ready.countDown();
                case Action.Changed changed -> changed(changed);
                case Action.Exit _ -> {
                    exiting = true;
                    daemon.quit();
                    ready.countDown();
                }
                default -> throw new IllegalStateException("no action of a primary: " + action);
            }
        }

        private void changed(Action.Changed changed) {
            boolean paired = changed.from() == State.RUNNING || changed.from() == State.SYNCING;
            if (paired && changed.to() != State.RUNNING && changed.to() != State.SYNCING) {
                monitor.coloExit(Role.PRIMARY, goingAlone ? ExitReason.REQUEST : ExitReason.ERROR);
                goingAlone = false;
            }
        }
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments);
    }

    @Override
    public Status status() {
        Node node = actor.node();
        Optional<DurableRecord> record = node.record();
        Long lastHeardMs = node.liveness().silentMillis(System.nanoTime());
        String peer = leader.peer().map(known -> known.monitor().toString()).orElse("");
        return new Status(
                options.name(),
                node.role(),
                node.state(),
                record.map(DurableRecord::epoch).orElse(0L),
                record.map(known -> known.identity().generation().toString()).orElse(null),
                node.inSync(),
                node.holdsWrites(),
                0,
                0,
                null,
                node.buffers().orElse(null),
                new Status.Peer(peer, node.hearsPeer(), lastHeardMs),
                leader.progress().orElse(null),
                actor.trouble(),
                Advice.of(node).orElse(null),
                guests.disks(),
                null,
                monitorAddress.toString(),
                Status.Policy.of(node));
    }

    @Override
    public long checkpoint() throws IOException, InterruptedException {
        actor.order(new Order.Checkpoint());
        return actor.node().record().map(DurableRecord::epoch).orElse(0L);
    }

    @Override
    public FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException {
        actor.order(new Order.Failover(to, force));
        return new FailoverOutcome(0, null);
    }

    @Override
    public void resync(NbdUri secondary, Address secondaryMonitor, boolean force)
            throws IOException, InterruptedException {
        leader.resync().order(actor, new Peer(secondary, secondaryMonitor, options.tls()), force);
    }

    @Override
    public Verified verify(long offset, boolean repair) throws IOException {
        return leader.pair().verify(offset, repair);
    }

    @Override
    public void switchover() throws QmpException {
        throw new QmpException(Leader.SETTLED_BY_OPERATORS);
    }

    @Override
    public long grow(String disk, long bytes) throws QmpException {
        throw new QmpException(Leader.GROWN_BY_OPERATORS);
    }

    @Override
    public void goAlone() throws IOException, InterruptedException {
        goingAlone = true;
        actor.order(new Order.GoAlone());
    }

    @Override
    public List<NbdUri> guestExports() {
        return guests.uris();
    }

    @Override
    public Pause lastPause() {
        return leader.pauses().last();
    }

    @Override
    public void awaitQuit() throws IOException, InterruptedException {
        daemon.awaitQuit();
        // Who asked it to stop may find it ended already.
        Optional<String> failure = exiting ? actor.awaitEnd() : Optional.empty();
        if (failure.isPresent()) {
            throw new IOException(failure.get());
        }
    }

    @Override
    public void close() throws IOException {
        daemon.quit();
        try {
            if (!exiting) {
                actor.order(new Order.Quit(System.nanoTime()));
                Optional<String> _ = actor.awaitEnd();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("interrupted while stopping", e);
        } finally {
            resources.close();
        }
    }
}
