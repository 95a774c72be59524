package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.actor.MachineRunner;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.MemberSettings;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.function.Function;
import java.util.function.Predicate;

/// One run of a replica: it steps the real state machine and carries out its actions, as [Actor] and its executor do.
///
/// Steps run outside any thread. Long actions run on threads of the host's process.
final class SimulatedReplica implements MachineRunner {
    static final Duration IO_TIMEOUT = NodeOptions.IO_TIMEOUT_DEFAULT;
    private static final String STOPPED = "this node has stopped";
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(5);
    private static final long STORE_NANOS_MAX = 3_000_000;

    final NodeFabric fabric;
    final SimulatedNodes host;
    final SimulatedVolume volume;
    final StoredReplica stored;
    final ReplicaDisk disk;
    final PeerLinks peers;
    final SimulatedSnapshots snapshots;
    final ReplicaCommands commands;

    /// Replaced by a demotion or a resize.
    PrimaryPath path;

    /// The session whose writes a secondary applies.
    Optional<Nonce> target = Optional.empty();

    /// The requests of a primary that are in flight on this secondary.
    int targetRequests;

    private final Simulator simulator = Simulator.current();
    private final Queue<Event> events = new ArrayDeque<>();

    /// The stores and the rebuilds of the path, which run in order. The first is running.
    private final Queue<Task.Action> ordered = new ArrayDeque<>();

    /// The answer, reply or refusal for each request; empty while its caller waits.
    private final Map<Long, Optional<Action>> outcomes = new HashMap<>();

    private final Step first;
    private ReplicaState node;
    private long lastRequest;
    private long tickNanos = simulator.nanos();
    private long nextClockNanos;
    private long markedNanos = simulator.nanos();
    private boolean ready;
    private boolean ended;
    private Optional<String> failure = Optional.empty();
    private Optional<String> primary;
    private Optional<String> predecessor = Optional.empty();

    SimulatedReplica(SimulatedVolume volume, Nodes.Setup setup) throws IOException {
        this.volume = volume;
        host = volume.host;
        fabric = host.fabric;
        stored = fabric.load(
                host.name, new VolumeSelector(volume.name, volume.identity().id()), setup);
        stored.image.requireWorking();
        disk = new ReplicaDisk(this, stored, setup);
        StoredState found = stored.read();
        StartDecision decision = StartDecision.decide(found, Optional.empty(), false);
        if (decision instanceof StartDecision.Refuse(String reason)) {
            throw new IOException(reason);
        }
        long downNanos = Time.nanos() - volume.downSinceNanos;
        first = Machine.start(
                decision, settings(setup), found, SyncMode.UNSPECIFIED, false, fabric.nonce(), input(), downNanos);
        node = first.node();
        primary = node.membership().map(Membership::primary);
        peers = new PeerLinks(this);
        path = new PrimaryPath(this);
        snapshots = new SimulatedSnapshots(this);
        commands = new ReplicaCommands(this, setup.image());
    }

    private Settings settings(Nodes.Setup setup) {
        if (setup.members().stream().noneMatch(it -> it.name().equals(host.name))) {
            throw new IllegalArgumentException("--node %s is not one of the members".formatted(host.name));
        }
        return new Settings(
                new ModeChoice(Mode.SYNC, ModeChoice.Source.EXPLICIT),
                OnPeerLoss.CONTINUE,
                /* rejoins= */ true,
                /* negotiates= */ true,
                IO_TIMEOUT.toNanos(),
                setup.heartbeatTimeout().toNanos(),
                Settings.Buffers.NONE,
                Checkpoints.WHEN_ASKED,
                /* arbitrated= */ true,
                /* supervised= */ false,
                new MemberSettings(Optional.of(host.name), setup.members(), 0));
    }

    private StepInput input() {
        return new StepInput(simulator.nanos(), fabric.nonce());
    }

    /// Returns when the start is complete.
    void start() throws IOException {
        log("starts");
        snapshots.report();
        apply(first);
        host.arbiter.pollSoon();
        boolean _ = fabric.await(() -> ready || ended, Time.UNLIMITED);
        if (ended) {
            throw new IOException(failure.orElse("the start was interrupted"));
        }
    }

    /// Stops cleanly. A primary hands its role over.
    void stop() throws IOException {
        try {
            if (stored.markedBytes() > 0) {
                post(new Event.Marked());
            }
            long request =
                    submit(id -> new Event.OperatorCommand(id, new Order.Quit(nanos() + STOP_TIMEOUT.toNanos())));
            boolean _ = fabric.await(() -> isSettled(request), Time.UNLIMITED);
            if (outcomes.getOrDefault(request, Optional.empty()).orElse(null) instanceof Action.Answer answer
                    && answer.refusal().isPresent()) {
                throw new IOException("the node did not stop cleanly: "
                        + answer.refusal().get().reason());
            }
        } finally {
            end();
        }
    }

    /// Stops at once, and closes the connections.
    void end() {
        if (!ended) {
            ended = true;
            target = Optional.empty();
            path.close();
            peers.beat(Map.of());
            volume.replicaEnded(this, failure);
            log("has stopped" + failure.map(": "::concat).orElse(""));
            fabric.signal();
        }
    }

    void log(String line) {
        simulator.log(volume.name + " on " + host.name + " " + line);
    }

    /// Runs every [Timing#TICK_NANOS] while the process runs.
    void tick() {
        long now = simulator.nanos();
        if (now >= nextClockNanos) {
            tickNanos = now;
            handleNow(new Event.Clock());
        }
        peers.sendHeartbeats(now);
        if (now - markedNanos >= Timing.SWEEP_NANOS) {
            markedNanos = now;
            if (node.role() == Role.PRIMARY && stored.markedBytes() > 0) {
                post(new Event.Marked());
            }
        }
    }

    @Override
    public void post(Event event) {
        if (!ended && events.add(event) && events.size() == 1) {
            host.soon(this::handleQueued);
        }
    }

    private void handleQueued() {
        while (!events.isEmpty()) {
            handleNow(events.element());
            events.remove();
        }
        fabric.signal();
    }

    /// Handles an event. The caller is outside any step, and the process runs.
    void handleNow(Event event) {
        if (simulator.nanos() - tickNanos >= 2 * Timing.TICK_NANOS) {
            tickNanos = simulator.nanos();
            step(new Event.Clock());
        }
        if (volume.hasClients(node.role() == Role.PRIMARY) != node.hasClients()) {
            step(new Event.Clients(!node.hasClients(), false));
        }
        step(event);
    }

    private void step(Event event) {
        if (ended) {
            return;
        }
        Step step = Machine.step(node, event, input());
        if (Actor.isRoutine(node, event, step)) {
            node = step.node();
            nextClockNanos = node.nextClockNanos();
        } else {
            nextClockNanos = simulator.nanos();
            apply(step);
        }
    }

    private void apply(Step step) {
        node = step.node();
        peers.beat(node.sessions());
        Optional<String> named = node.membership().map(Membership::primary);
        if (!named.equals(primary)) {
            predecessor = primary;
            primary = named;
        }
        step.actions().forEach(this::carryOut);
        path.updateRoute();
        fabric.signal();
    }

    private void carryOut(Action action) {
        switch (action) {
            case Action.Store it -> inOrder(() -> store(it));
            case Action.ReplaceMembership it -> host.start("record", () -> post(peers.replaceMembership(it)));
            case Action.Send it -> host.start("send", () -> post(peers.exchange(it)));
            case Action.Answer it -> outcomes.replace(it.request(), Optional.of(it));
            case Action.Reply it -> outcomes.replace(it.call(), Optional.of(it));
            case Action.Refuse it -> outcomes.replace(it.call(), Optional.of(it));
            case Action.OnJournal it -> snapshots.carryOut(it);
            case Action.Demote(long ticket) -> rebuildPath(ticket, () -> {});
            case Action.Grow it -> rebuildPath(it.ticket(), () -> disk.grow(it.bytes()));
            case Action.Fence(long ticket) -> {
                target = Optional.empty();
                begin(ticket, this::flushTarget);
            }
            case Action.Drain it when node.role() == Role.SECONDARY -> begin(it.ticket(), this::flushTarget);
            case Action.OpenTarget it -> target = Optional.of(it.session());
            case Action.SweepMarks(long ticket) -> begin(ticket, stored::sweepMarks);
            case Action.TestDisk(long ticket) -> begin(ticket, stored.image::requireSpace);
            case Action.DisconnectClients _ -> volume.disconnect(_ -> true);
            case Action.Ready _ -> ready = true;
            case Action.Changed it -> log("is %s (%s)".formatted(it.to().label(), it.reason()));
            case Action.RoleChanged it -> roleChanged(it);
            case Action.Warn(String what) -> log("warns: " + what);
            case Action.Exit(Optional<String> reason) -> {
                failure = reason;
                end();
            }
            case Action.StopSaving _, Action.DropBuffers _, Action.InvalidatePeer _ -> {}
            default -> path.carryOut(action);
        }
    }

    private void flushTarget() throws BlockException {
        boolean _ = fabric.await(() -> targetRequests == 0, Time.UNLIMITED);
        disk.flush();
    }

    private void roleChanged(Action.RoleChanged change) {
        log("becomes the %s (%s)".formatted(change.role(), change.reason()));
        if (change.role() == Role.PRIMARY) {
            Optional<String> before = predecessor;
            predecessor = Optional.empty();
            host.start("promotion", () -> volume.promotions.promoted(volume.name, before, change.cause()));
        }
    }

    private void store(Action.Store store) throws IOException, InterruptedException {
        Time.sleep(Duration.ofNanos(simulator.random().nextLong(STORE_NANOS_MAX)));
        if (!ended) {
            stored.store(store);
            post(new Event.Stored(store.ticket(), store.record()));
        }
    }

    private void rebuildPath(long ticket, Task.Action change) {
        PrimaryPath retired = path;
        retired.close();
        target = Optional.empty();
        inOrder(() -> run(ticket, () -> {
            retired.drain();
            try {
                disk.requireRunning();
                change.run();
            } finally {
                path = new PrimaryPath(this);
            }
        }));
    }

    private void inOrder(Task.Action work) {
        if (ordered.add(work) && ordered.size() == 1) {
            host.start("store", () -> {
                while (!ordered.isEmpty()) {
                    ordered.element().run();
                    ordered.remove();
                }
            });
        }
    }

    /// Runs a long action in the background, and posts its outcome.
    void begin(long ticket, Task.Action work) {
        host.start("action", () -> run(ticket, work));
    }

    private void run(long ticket, Task.Action work) throws InterruptedException {
        try {
            work.run();
            post(new Event.Done(ticket));
        } catch (IOException e) {
            FailureSource source = e instanceof PrimaryPath.PeerFailure ? FailureSource.REMOTE : FailureSource.LOCAL;
            post(new Event.Failed(ticket, source, String.valueOf(e.getMessage())));
        }
    }

    private long submit(Function<Long, Event> event) {
        long request = ++lastRequest;
        outcomes.put(request, Optional.empty());
        post(event.apply(request));
        return request;
    }

    private boolean isSettled(long request) {
        return ended || outcomes.getOrDefault(request, Optional.empty()).isPresent();
    }

    /// Returns the outcome of a request; empty if the node has ended first.
    private Optional<Action> exchange(Function<Long, Event> event) throws InterruptedException {
        long request = submit(event);
        try {
            boolean _ = fabric.awaitInterruptibly(() -> isSettled(request), Time.UNLIMITED);
            return outcomes.getOrDefault(request, Optional.empty());
        } finally {
            outcomes.remove(request);
        }
    }

    /// Submits a request of a peer, and returns the [Action.Reply] or the [Action.Refuse].
    Action receive(Message.Request request) throws InterruptedException {
        return exchange(call -> new Event.PeerRequest(call, request)).orElse(new Action.Refuse(0, Refusal.of(STOPPED)));
    }

    @Override
    public Optional<Refusal> submit(Order order) throws InterruptedException {
        return exchange(request -> new Event.OperatorCommand(request, order))
                .map(it -> ((Action.Answer) it).refusal())
                .orElse(Optional.of(Refusal.of(STOPPED)));
    }

    @Override
    public ReplicaState node() {
        return node;
    }

    @Override
    public long nanos() {
        return simulator.nanos();
    }

    @Override
    public void awaitHandled() {
        boolean _ = fabric.await(() -> events.isEmpty() || ended, Time.UNLIMITED);
    }

    @Override
    public boolean await(Predicate<ReplicaState> condition, long timeoutNanos) {
        return fabric.await(() -> condition.test(node) || ended, Duration.ofNanos(timeoutNanos))
                && condition.test(node);
    }

    @Override
    public boolean isEnded() {
        return ended;
    }
}
