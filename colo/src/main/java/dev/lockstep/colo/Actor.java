package dev.lockstep.colo;

import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.Culprit;
import dev.lockstep.colo.machine.Machine;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Moment;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.security.SecureRandom;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongFunction;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// Runs the machine of one side: takes one event at a time, steps, and has the actions carried out
/// in their order, all on one platform thread of its own, so that a busy guest never delays a
/// decision.
///
/// What is common to both sides is done here: stores (one after the other, off the thread), the
/// clock, the log of states, the answers to operators and to the peer. The rest is handed to the
/// side's [Executor].
public final class Actor implements AutoCloseable {
    /// What a side does about its machine's actions.
    public interface Executor {
        /// Hears of the node that a step installed, before the step's actions are carried out. On
        /// the actor's thread; it must not block.
        void installed(Node node);

        /// Carries out an action that is not one of the actor's own. On the actor's thread: a long
        /// one is begun with [Actor#begin], or ends in an event posted later.
        void carryOut(Action action);
    }

    /// Makes a record durable, or throws.
    @FunctionalInterface
    public interface RecordStore {
        /// Returns when the record is on stable storage, and before it [Node#wholeIn].
        void store(DurableRecord record, Optional<Nonce> wholeIn) throws IOException;

        /// Does after it what nobody waits for.
        default void tidy() throws IOException {}
    }

    /// The work of a long action.
    @FunctionalInterface
    public interface Work {
        /// Does it, or throws why not.
        void run() throws IOException, InterruptedException;
    }

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private static final String STOPPED = "this side has stopped";

    /// Random numbers of which none may ever come twice, on any host.
    private final SecureRandom random = new SecureRandom();

    private final Executor executor;
    private final BlockingQueue<Event> events = new LinkedBlockingQueue<>();
    private final PendingCalls<Optional<String>> answers = new PendingCalls<>();
    private final PendingCalls<CallOutcome> calls = new PendingCalls<>();
    private final AtomicLong nextRequest = new AtomicLong(1);
    private final RecordStore store;
    private final ExecutorService storer = Executors.newSingleThreadExecutor(
            Thread.ofVirtual().name("colo-store").factory());
    private final CountDownLatch ended = new CountDownLatch(1);
    private final Thread thread;
    private volatile Node node;
    private volatile @Nullable String failure;
    private volatile boolean closed;
    private final @Nullable Arbitration arbitration;

    /// What came of a peer's request.
    private sealed interface CallOutcome {
        record Replied(Message.Reply reply) implements CallOutcome {}

        record Refused(String reason) implements CallOutcome {}
    }

    /// An actor that begins with `first`: its node is visible at once, its actions are carried out
    /// after [#start].
    ///
    /// @param arbiter who answers the machine's claims; null if it is to make none
    /// @throws IOException if the certificates for the arbiter cannot be read
    public Actor(String name, Step first, RecordStore store, @Nullable ArbiterOptions arbiter, Executor executor)
            throws IOException {
        this.arbitration = arbiter == null ? null : new Arbitration(arbiter, this);
        this.executor = executor;
        this.store = store;
        this.node = first.node();
        this.thread = Thread.ofPlatform().name("colo-" + name).unstarted(() -> run(first));
    }

    /// Begins.
    public void start() {
        thread.start();
        if (arbitration != null) {
            arbitration.start();
        }
    }

    /// What is wrong with this side; null if nothing is.
    public @Nullable String trouble() {
        return node.error().orElseGet(() -> arbitration == null ? null : arbitration.trouble());
    }

    /// What this side believes now.
    public Node node() {
        return node;
    }

    /// Has an event handled after those posted before it. Never blocks.
    public void post(Event event) {
        events.add(event);
    }

    /// Asks as an operator, and waits for the answer.
    ///
    /// @return why it was refused, or empty if it was done
    public Optional<String> ask(Order order) throws InterruptedException {
        return exchange(answers, request -> new Event.Asks(request, order), Optional.of(STOPPED));
    }

    /// Asks as an operator, and waits until it is done.
    ///
    /// @throws QmpException if it was refused, with the reason
    public void order(Order order) throws QmpException, InterruptedException {
        Optional<String> refusal = ask(order);
        if (refusal.isPresent()) {
            throw new QmpException(refusal.get());
        }
    }

    /// Asks as the primary, and waits for the reply.
    ///
    /// @throws IOException if it was refused, with the reason
    public Message.Reply call(Message.Request request) throws IOException, InterruptedException {
        CallOutcome outcome = exchange(calls, call -> new Event.Asked(call, request), new CallOutcome.Refused(STOPPED));
        return switch (outcome) {
            case CallOutcome.Replied(Message.Reply reply) -> reply;
            case CallOutcome.Refused(String reason) -> throw new IOException(reason);
        };
    }

    /// Runs a long action on a virtual thread of its own, and posts its end.
    public void begin(long ticket, Culprit culprit, Work work) {
        Thread.ofVirtual().name("colo-action-" + ticket).start(() -> {
            try {
                work.run();
                post(new Event.Done(ticket));
            } catch (IOException e) {
                post(new Event.Failed(ticket, culprit, reason(e)));
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            } catch (RuntimeException | Error e) {
                LOG.error("action {} went wrong", ticket, e);
                post(new Event.Failed(ticket, culprit, e.toString()));
            }
        });
    }

    /// Waits for the end of this side.
    ///
    /// @return why it failed, or empty after a clean stop
    public Optional<String> awaitEnd() throws InterruptedException {
        ended.await();
        return Optional.ofNullable(failure);
    }

    /// Whether this side has ended.
    public boolean isEnded() {
        return ended.getCount() == 0;
    }

    /// Stops at once, whatever the machine thinks of it: to be followed by a restart's recovery.
    @Override
    public void close() {
        closed = true;
        if (arbitration != null) {
            arbitration.close();
        }
        events.add(new Event.Clock());
        storer.shutdown();
    }

    private void run(Step first) {
        try {
            apply(first);
            long nextTick = System.nanoTime() + Timing.TICK_NANOS;
            while (!closed) {
                long now = System.nanoTime();
                if (now - nextTick >= 0) {
                    nextTick = now + Timing.TICK_NANOS;
                    handle(new Event.Clock());
                }
                Event event = events.poll(nextTick - now, TimeUnit.NANOSECONDS);
                if (event != null) {
                    handle(event);
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (RuntimeException e) {
            LOG.error("the state machine went wrong", e);
            // Nobody would decide anything any more, and a guest would wait for that for ever.
            carryOut(new Action.Exit(Optional.of("internal error: " + e)));
        } finally {
            end(Optional.of("closed"));
            answers.close(Optional.of(STOPPED));
            calls.close(new CallOutcome.Refused(STOPPED));
        }
    }

    private void handle(Event event) {
        Nonce fresh = new Nonce(random.nextLong(), random.nextLong());
        apply(Machine.step(node, event, new Moment(System.nanoTime(), fresh)));
    }

    private void apply(Step step) {
        node = step.node();
        executor.installed(step.node());
        for (Action action : step.actions()) {
            carryOut(action);
        }
    }

    private void carryOut(Action action) {
        switch (action) {
            case Action.Store store -> store(store);
            case Action.AskArbiter(long ticket, Claim claim) ->
                Objects.requireNonNull(arbitration).ask(ticket, claim);
            case Action.Answer(long request, Optional<String> refusal) -> answers.put(request, refusal);
            case Action.Reply(long call, Message.Reply reply) -> calls.put(call, new CallOutcome.Replied(reply));
            case Action.Refuse(long call, String reason) -> calls.put(call, new CallOutcome.Refused(reason));
            case Action.Changed changed -> {
                LOG.atLevel(level(changed))
                        .log(
                                "{} -> {} ({}, epoch {})",
                                changed.from().label(),
                                changed.to().label(),
                                changed.reason(),
                                changed.epoch());
                executor.carryOut(changed);
            }
            case Action.Warn(String what) -> LOG.warn("{}", what);
            case Action.Exit(Optional<String> reason) -> {
                // Whom the executor wakes finds this side ended, and who still waits for an answer is told so.
                end(reason);
                closed = true;
                executor.carryOut(action);
            }
            case Action.Flush _,
                    Action.Drain _,
                    Action.Fence _,
                    Action.Attach _,
                    Action.Commit _,
                    Action.ShutGuest _,
                    Action.OpenGuest _,
                    Action.FailRemote _,
                    Action.Send _,
                    Action.OpenTarget _,
                    Action.SwapBuffers _,
                    Action.ForgetState _,
                    Action.DropBuffers _,
                    Action.StartCopy _,
                    Action.Ready _ -> executor.carryOut(action);
        }
    }

    private static Level level(Action.Changed changed) {
        if (changed.to() == State.FAILED) {
            return Level.ERROR;
        }
        return changed.alarming() ? Level.WARN : Level.INFO;
    }

    private void store(Action.Store next) {
        storer.execute(() -> {
            try {
                store.store(next.record(), next.wholeIn());
                post(new Event.Stored(next.ticket(), next.record()));
                store.tidy();
            } catch (IOException e) {
                post(new Event.Failed(next.ticket(), Culprit.STATE_FILE, reason(e)));
            } catch (RuntimeException | Error e) {
                LOG.error("storing a record went wrong", e);
                post(new Event.Failed(next.ticket(), Culprit.STATE_FILE, e.toString()));
            }
        });
    }

    private void end(Optional<String> reason) {
        if (!isEnded()) {
            failure = reason.orElse(null);
            ended.countDown();
        }
    }

    private <T> T exchange(PendingCalls<T> replies, LongFunction<Event> event, T otherwise)
            throws InterruptedException {
        long request = nextRequest.getAndIncrement();
        replies.expect(request, otherwise);
        post(event.apply(request));
        return replies.take(request);
    }

    private static String reason(IOException e) {
        String message = e.getMessage();
        return message == null ? e.toString() : message;
    }
}
