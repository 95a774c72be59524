package dev.lockstep.colo.actor;

import dev.lockstep.block.file.IoPool;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.protocol.ArbiterComparison;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.colo.protocol.RejectedException;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.security.SecureRandom;
import java.time.Duration;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongFunction;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// Runs a node's state machine on platform threads, so that a busy guest never delays a decision. The actors of a
/// process share those threads; "the actor's thread" is the one that runs the current step.
///
/// It takes one event at a time, installs the next state, and carries out the actions in order. It
/// handles stores, claims, the clock and the answers to callers itself, and passes every other action to
/// an [Executor].
public final class Actor implements MachineRunner, AutoCloseable {
    /// Carries out the actions that need the node's disks or its peer. All methods run on the actor's
    /// thread and must not block.
    public interface Executor {
        /// Receives the state of a step, before its actions. Steps that only advance timers may be left out.
        void installed(ReplicaState node);

        /// Carries out an action. A long one is started with [Actor#begin], or ends in a posted event.
        void carryOut(Action action);

        /// Receives the state of a step, after its actions.
        default void applied(ReplicaState node) {}

        /// Runs before each clock event.
        default void tick() {}

        /// Whether the node has clients. It is asked before each step.
        default boolean hasClients() {
            return false;
        }

        /// Whether the connection of a client has broken since the last call.
        default boolean takeCutOff() {
            return false;
        }

        /// Runs a command on the monitor of a member, or of a pair's peer.
        default JsonNode callPeer(String member, LinkProtocol.Call call) throws IOException, InterruptedException {
            throw new IOException("there is no peer");
        }

        /// Returns what fences a silent primary; null for nothing. The actor's constructor calls this.
        default @Nullable Fence peerFence() {
            return null;
        }
    }

    /// Makes the records of a node durable.
    @FunctionalInterface
    public interface RecordStore {
        /// Returns when the record is on stable storage.
        void store(Action.Store store) throws IOException;

        /// Does the work after a store that nothing waits for.
        default void compact() throws IOException {}
    }

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final String STOPPED = "this node has stopped";
    private static final SecureRandom RANDOM = new SecureRandom();

    /// The executor receives a state at least once in so many heartbeat intervals.
    private static final int ROUTINE_HEARTBEATS_MAX = 10;

    private static final Set<State> ROUTINE_STATES =
            EnumSet.of(State.WAITING, State.SYNCING, State.RUNNING, State.DEGRADED);

    /// How long [#close] waits for a step in progress.
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(5);

    private final Executor executor;
    private final RecordStore store;
    private final @Nullable Arbitration arbitration;
    private final String name;
    private final SerialExecutor tasks = new SerialExecutor(ActorThreads.STEPS);
    private final Runnable clock = this::requestTick;
    private final AtomicBoolean tickDue = new AtomicBoolean();
    private final PendingCalls<Optional<Refusal>> answers = new PendingCalls<>();
    private final PendingCalls<Action> replies = new PendingCalls<>();
    private final AtomicLong nextRequest = new AtomicLong(1);

    /// Stores and long actions use platform threads, because a file operation on a hung disk would pin a carrier.
    private final BackgroundWork stores = new BackgroundWork(new SerialExecutor(IoPool::start));

    private final BackgroundWork actions = new BackgroundWork(IoPool::start);

    private final CountDownLatch ended = new CountDownLatch(1);
    private final Notifier steps = new Notifier();
    private final Step first;

    /// The tasks that arrived before the start; null after it. Used only on the actor's thread.
    private @Nullable List<Runnable> early = new ArrayList<>();

    /// When the last clock event was handled. Used only on the actor's thread.
    private long tickNanos;

    /// When the executor last received a state. Used only on the actor's thread.
    private long appliedNanos = System.nanoTime() - ROUTINE_HEARTBEATS_MAX * Timing.HEARTBEAT_NANOS_MAX;

    /// The time before which the clock's ticks are skipped.
    private volatile long nextClockNanos = System.nanoTime();

    private volatile ReplicaState node;
    private volatile @Nullable String failure;
    private volatile boolean closed;

    /// Creates an actor. The state of `first` is visible at once, and its actions run after [#start].
    ///
    /// @param arbiter null if the machine makes no claims
    /// @throws IOException if the arbiter's certificates cannot be read
    public Actor(String name, Step first, RecordStore store, @Nullable ArbiterOptions arbiter, Executor executor)
            throws IOException {
        this.arbitration =
                arbiter == null ? null : new Arbitration(arbiter, executor.peerFence(), this, executor::callPeer);
        this.executor = executor;
        this.store = store;
        this.node = first.node();
        this.name = name;
        this.first = first;
    }

    /// Returns a random number that no host will draw again.
    public static Nonce nonce() {
        return new Nonce(RANDOM.nextLong(), RANDOM.nextLong());
    }

    public void start() {
        tasks.execute(() -> {
            List<Runnable> waiting = Objects.requireNonNull(early);
            early = null;
            tickNanos = System.nanoTime();
            runTask(() -> {
                ActorThreads.startTicking(clock);
                apply(first);
            });
            waiting.forEach(this::runTask);
        });
        if (arbitration != null) {
            arbitration.start();
        }
    }

    /// Returns what is wrong with the node or its arbiter, or null.
    public @Nullable String lastError() {
        return node.error().orElseGet(() -> arbitration == null ? null : arbitration.lastError());
    }

    /// Returns why the arbiter cannot be used; null if it can, or if there is none.
    public @Nullable String arbiterFault() {
        return arbitration == null ? null : arbitration.fault();
    }

    /// Returns the comparison of this node's arbiter with those of its peers; empty without an arbiter.
    public Optional<ArbiterComparison> arbiterComparison() {
        return Optional.ofNullable(arbitration).map(Arbitration::comparison);
    }

    @Override
    public ReplicaState node() {
        return node;
    }

    @Override
    public void post(Event event) {
        submit(() -> handle(event));
    }

    @Override
    public void awaitHandled() {
        AtomicBoolean reached = new AtomicBoolean();
        submit(() -> {
            reached.set(true);
            steps.signal();
        });
        boolean _ = steps.awaitUninterruptibly(() -> reached.get() || isEnded(), Long.MAX_VALUE);
    }

    @Override
    public boolean await(Predicate<ReplicaState> condition, long timeoutNanos) {
        return steps.awaitUninterruptibly(() -> condition.test(node) || isEnded(), timeoutNanos)
                && condition.test(node);
    }

    @Override
    public Optional<Refusal> submit(Order order) throws InterruptedException {
        if (order instanceof Order.Failover failover && failover.force()) {
            arbiterComparison().ifPresent(ArbiterComparison::override);
        }
        return exchange(
                answers, request -> new Event.OperatorCommand(request, order), Optional.of(Refusal.of(STOPPED)));
    }

    /// Submits a command and waits until it has been carried out.
    ///
    /// @throws QmpException if it was rejected
    public void order(Order order) throws QmpException, InterruptedException {
        Optional<String> refusal = ask(order);
        if (refusal.isPresent()) {
            throw new QmpException(refusal.get());
        }
    }

    /// Submits a request of the peer and waits for the reply.
    public Message.Reply call(Message.Request request) throws RejectedException, InterruptedException {
        Action outcome = exchange(replies, call -> new Event.PeerRequest(call, request), stopped());
        if (outcome instanceof Action.Reply reply) {
            return reply.reply();
        }
        throw new RejectedException(((Action.Refuse) outcome).refusal());
    }

    private static Action stopped() {
        return new Action.Refuse(0, Refusal.of(STOPPED));
    }

    /// Runs a long action in the background, and posts its outcome.
    public void begin(long ticket, Task.Action work) {
        actions.execute(() -> run(ticket, FailureSource.LOCAL, work, new Event.Done(ticket)));
    }

    /// Runs a long action after the stores that have been started, and before later ones.
    public void beginBetweenStores(long ticket, Task.Action work) {
        stores.execute(() -> run(ticket, FailureSource.LOCAL, work, new Event.Done(ticket)));
    }

    private void run(long ticket, FailureSource source, Task.Action work, @Nullable Event success) {
        try {
            work.run();
            if (success != null) {
                post(success);
            }
        } catch (IOException e) {
            post(new Event.Failed(ticket, source, Objects.requireNonNullElse(e.getMessage(), e.toString())));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } catch (RuntimeException | Error e) {
            LOG.error("internal error in action {}", ticket, e);
            post(new Event.Failed(ticket, source, e.toString()));
        }
    }

    /// Waits for the end of the node.
    ///
    /// @return why it failed; empty after a clean stop
    public Optional<String> awaitEnd() throws InterruptedException {
        ended.await();
        return Optional.ofNullable(failure);
    }

    @Override
    public boolean isEnded() {
        return ended.getCount() == 0;
    }

    /// Stops the machine in whatever state it is, as a crash would. Its stores and long actions continue.
    @Override
    public void close() {
        closed = true;
        if (arbitration != null) {
            arbitration.close();
        }
        tasks.execute(this::finish);
        try {
            tasks.awaitQueued(CLOSE_TIMEOUT);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        end(Optional.of("closed"));
    }

    /// Waits without a limit for the stores, and for the work between them. Call it after [#close].
    public void awaitStores() {
        stores.await();
    }

    /// Waits without a limit for the work of [#begin]. Call it after [#close].
    public void awaitActions() {
        actions.await();
    }

    private void submit(Runnable task) {
        tasks.execute(() -> runTask(task));
    }

    private void requestTick() {
        if (System.nanoTime() - nextClockNanos >= 0 && !tickDue.getAndSet(true)) {
            submit(() -> {});
        }
    }

    private void runTask(Runnable task) {
        if (closed) {
            return;
        }
        if (early != null) {
            early.add(task);
            return;
        }
        try {
            // The clock goes first, also when the process resumes before the clock's thread has run.
            long now = System.nanoTime();
            if (tickDue.getAndSet(false) || now - tickNanos >= 2 * Timing.TICK_NANOS) {
                tickNanos = now;
                executor.tick();
                handle(new Event.Clock());
            }
            if (!closed) {
                task.run();
            }
        } catch (RuntimeException | Error e) {
            abort(e);
        }
        if (closed) {
            finish();
        }
    }

    /// Ends the node, because without decisions a guest would wait indefinitely.
    private void abort(Throwable cause) {
        LOG.error("{}: internal error in the state machine", name, cause);
        try {
            carryOut(new Action.Exit(Optional.of("internal error: " + cause)));
        } catch (RuntimeException | Error e) {
            LOG.error("{}: internal error while stopping", name, e);
        }
    }

    private void finish() {
        ActorThreads.stopTicking(clock);
        end(Optional.of("closed"));
        answers.close(Optional.of(Refusal.of(STOPPED)));
        replies.close(stopped());
    }

    private void handle(Event event) {
        boolean present = executor.hasClients();
        // Also taken without a change, so that a client that came and went unseen does not count against a later one.
        boolean wereCutOff = !present && executor.takeCutOff();
        if (present != node.hasClients()) {
            step(new Event.Clients(present, wereCutOff));
        }
        step(event);
    }

    private void step(Event event) {
        long now = System.nanoTime();
        Step step = Machine.step(node, event, new StepInput(now, ActorThreads.nonce()));
        boolean routine = isRoutine(node, event, step);
        nextClockNanos = routine ? step.node().nextClockNanos() : now;
        if (routine
                && now - appliedNanos < ROUTINE_HEARTBEATS_MAX * node.settings().heartbeatNanos()) {
            node = step.node();
            steps.signal();
        } else {
            appliedNanos = now;
            apply(step);
        }
    }

    /// Whether a step of an idle member has only advanced its timers, so that the executor need not receive it.
    public static boolean isRoutine(ReplicaState node, Event event, Step step) {
        ReplicaState next = step.node();
        return (event instanceof Event.Clock
                        || event instanceof Event.Heard
                        || event instanceof Event.Confirmed
                        || event instanceof Event.MembershipRead)
                && step.actions().isEmpty()
                && next.hasMembers()
                && ROUTINE_STATES.contains(next.state())
                && next.state() == node.state()
                && next.isIdle()
                && node.isIdle()
                && next.isConnected() == node.isConnected();
    }

    private void apply(Step step) {
        node = step.node();
        executor.installed(step.node());
        List<Action> outcomes = new ArrayList<>();
        for (Action action : step.actions()) {
            // A caller that gets its answer finds the whole step in effect.
            if (action instanceof Action.Answer || action instanceof Action.Reply) {
                outcomes.add(action);
            } else {
                carryOut(action);
            }
        }
        executor.applied(step.node());
        outcomes.forEach(this::carryOut);
        steps.signal();
    }

    private void carryOut(Action action) {
        switch (action) {
            case Action.Store next ->
                stores.execute(() -> run(next.ticket(), FailureSource.STATE_FILE, () -> store(next), null));
            case Action.AskArbiter(long ticket, Claim claim) ->
                Objects.requireNonNull(arbitration).ask(ticket, claim);
            case Action.ReplaceMembership change ->
                Objects.requireNonNull(arbitration).replace(change);
            case Action.Answer(long request, Optional<Refusal> refusal) -> answers.put(request, refusal);
            case Action.Reply reply -> replies.put(reply.call(), reply);
            case Action.Refuse refuse -> replies.put(refuse.call(), refuse);
            case Action.Warn(String what) -> LOG.warn("{}", what);
            case Action.Exit(Optional<String> reason) -> {
                // A thread that the executor wakes finds the node ended.
                end(reason);
                closed = true;
                executor.carryOut(action);
            }
            default -> executor.carryOut(action);
        }
    }

    private void store(Action.Store next) throws IOException {
        store.store(next);
        post(new Event.Stored(next.ticket(), next.record()));
        store.compact();
    }

    private void end(Optional<String> reason) {
        if (!isEnded()) {
            failure = reason.orElse(null);
            ended.countDown();
            steps.signal();
        }
    }

    private <T> T exchange(PendingCalls<T> pending, LongFunction<Event> event, T otherwise)
            throws InterruptedException {
        long request = nextRequest.getAndIncrement();
        pending.expect(request, otherwise);
        post(event.apply(request));
        return pending.take(request);
    }
}
