package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Actor;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.ColoMonitor.ExitReason;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.Culprit;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.primary.Lacking;
import dev.lockstep.colo.primary.Leader;
import dev.lockstep.colo.primary.Peer;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.control.Daemon;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.Caller;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries out what the machine of a secondary decides: the actor that runs it, the devices, and
/// the listener that the joined primary writes to. After a failover it leaves to a [Leader] what is
/// a primary's.
final class SecondaryExecutor implements Actor.Executor, SecondaryStack.Listener, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final PairNodes nodes;
    private final SecondaryStack stack;
    private final ColoMonitor monitor;
    private final Daemon daemon;
    private final TargetExports target;
    private final NbdServer server;
    private final Actor actor;
    private final Set<Caller> heartbeats = ConcurrentHashMap.newKeySet();
    private final AtomicBoolean targetFailed = new AtomicBoolean();
    private volatile Optional<String> failure = Optional.empty();
    private volatile @Nullable String primaryAddress;
    private volatile @Nullable Leader leader;
    private volatile long droppedBytes;
    private final @Nullable Peer partner;
    private final Lacking lacking;
    private final long bufferLimitBytes;
    private final SecondaryOptions.Buffers place;

    /// Whether the disk could not be flushed, and so never will be until it is opened anew. A
    /// commit may do that: it writes everything again that changed since the last flush that
    /// succeeded, which was the checkpoint's.
    private volatile boolean diskFailed;

    /// One that begins with what a start decided. Nothing is listened on yet.
    ///
    /// @param disk the way to the disk of `nodes`
    /// @param lacking what a secondary may lack once this side leads
    /// @param partner who is to follow once this side leads; null if nobody is known
    SecondaryExecutor(
            SecondaryOptions options,
            PairNodes nodes,
            Gate disk,
            BufferSource buffers,
            Step first,
            StateFile state,
            Lacking lacking,
            @Nullable Peer partner,
            ColoMonitor monitor)
            throws IOException {
        this.partner = partner;
        this.lacking = lacking;
        this.bufferLimitBytes = options.bufferLimitBytes();
        this.place = options.buffers();
        this.nodes = nodes;
        this.monitor = monitor;
        this.daemon = monitor.daemon();
        this.target = new TargetExports(options.name());
        this.server = NbdServer.start(target, options.tls().serverOptions(options.listen()));
        this.actor = new Actor(options.name(), first, lacking.storeWith(state), options.arbiter(), this);
        this.stack = new SecondaryStack(disk, buffers, bufferLimitBytes, this);
        begin(first.node(), buffers);
    }

    private void begin(Node node, BufferSource buffers) throws BlockException {
        boolean committing = node.state() == State.FAILING_OVER;
        if (node.role() == Role.PRIMARY && !committing) {
            lead(false);
            return;
        }
        DurableRecord record = node.record().orElse(null);
        if (record != null
                && (committing || node.servesGuest())
                && buffers instanceof DurableBuffers kept
                && stack.adopt(kept, record)) {
            if (stack.holdsGuestsWrites()) {
                actor.post(new Event.GuestWrote());
            }
        } else if (record != null && node.servesGuest()) {
            stack.begin(record.identity());
        }
        if (!committing) {
            // The next swap uses them; that they can be made at all is better known now.
            stack.prepare();
        }
    }

    Actor actor() {
        return actor;
    }

    SecondaryStack stack() {
        return stack;
    }

    /// Listens for the primary.
    Address listen(Address address) throws IOException {
        return server.listen(address);
    }

    Lacking lacking() {
        return lacking;
    }

    /// The leader of a promoted side; null before.
    @Nullable
    Leader leader() {
        return leader;
    }

    /// Where the heartbeat comes from; null if there has been none.
    @Nullable
    String primaryAddress() {
        return primaryAddress;
    }

    /// How much of what the primary wrote the last failover dropped.
    long droppedBytes() {
        return droppedBytes;
    }

    /// The primary of a session ticked. When the connection it came by ends, the primary is gone or
    /// cut off, and there is no need to wait for the silence.
    void heard(Nonce session, Caller caller) {
        primaryAddress = caller.description();
        if (heartbeats.add(caller)) {
            caller.whenGone(() -> heartbeatLost(session, caller));
        }
        actor.post(new Event.Heard(session));
    }

    private void heartbeatLost(Nonce session, Caller caller) {
        heartbeats.remove(caller);
        if (actor.node().session().equals(Optional.of(session))) {
            actor.post(new Event.LinkLost("the primary's heartbeat connection ended"));
        }
    }

    @Override
    public void guestWrites() {
        actor.post(new Event.GuestWrote());
    }

    /// The first failure of a session is told; its primary goes on alone after it.
    @Override
    public void targetFailed(BlockException cause) {
        if (targetFailed.compareAndSet(false, true)) {
            actor.post(new Event.RemoteFailed(String.valueOf(cause.getMessage())));
        }
    }

    @Override
    public void buffersFilling(long bufferedBytes, long limitBytes) {
        LOG.warn("the buffers hold {} of {} bytes; a checkpoint empties them", bufferedBytes, limitBytes);
        monitor.buffersFilling(bufferedBytes, limitBytes);
        actor.post(new Event.Filling());
    }

    /// Waits until this side is told to stop, or can do nothing more.
    ///
    /// @return why it cannot go on, or empty if it was asked to stop
    Optional<String> awaitEnd() throws InterruptedException {
        daemon.awaitQuit();
        return failure;
    }

    @Override
    public void installed(Node node) {
        Leader leading = leader;
        if (leading != null) {
            leading.installed(node);
        }
        if (node.state() == State.FAILED) {
            stack.refuseGuest(node.error().orElse("this side has failed"));
        }
    }

    @Override
    public void carryOut(Action action) {
        Leader leading = leader;
        if (leading != null && leading.carryOut(action)) {
            return;
        }
        switch (action) {
            case Action.ShutGuest _ -> stack.shutGuest();
            case Action.OpenGuest _ -> stack.openGuest();
            case Action.Drain(long ticket, Optional<Identity> next) ->
                actor.begin(ticket, Culprit.LOCAL, () -> stack.drain(next));
            case Action.Fence(long ticket) -> fence(ticket);
            case Action.OpenTarget(Nonce session, boolean saving) -> {
                targetFailed.set(false);
                Export export = target.open(session, stack.openTarget(saving));
                daemon.list(targetId(), nodes.disk(), export);
                if (new BufferUse(stack.bufferedBytes(), bufferLimitBytes).filling() || place.lackRoom()) {
                    // They were so before, and warn only when they become it.
                    actor.post(new Event.Filling());
                }
            }
            case Action.SwapBuffers _ -> stack.swapBuffers();
            case Action.ForgetState _ -> stack.forgetState();
            case Action.Commit(long ticket) -> commit(ticket);
            case Action.DropBuffers _ -> {
                lead(false);
                Thread.ofVirtual().name("colo-settle").start(stack::settle);
            }
            case Action.Exit(Optional<String> reason) -> {
                if (!daemon.isEnding()) {
                    failure = reason;
                    daemon.quit();
                }
            }
            case Action.Changed changed -> changed(changed);
            case Action.Ready _ -> LOG.debug("the guest's export is served");
            default -> throw new IllegalStateException("no action of this side: " + action);
        }
    }

    /// Makes a promoted side of this one, unless it is: the guest is served by a pair device that
    /// has no peer yet.
    ///
    /// @param toCheckpoint whether what the buffers hold is kept
    void lead(boolean toCheckpoint) {
        if (leader != null) {
            return;
        }
        droppedBytes = toCheckpoint ? stack.hiddenBytes() : 0;
        Leader leading = leaderOver(stack.promote(toCheckpoint));
        leading.installed(actor.node());
        leader = leading;
        if (!toCheckpoint) {
            stack.serve(leading.pair());
        }
        nodes.lead();
    }

    @Override
    public void close() {
        actor.close();
        Leader leading = leader;
        if (leading != null) {
            leading.close();
        }
        fenceNow();
        server.closeNow();
        stack.close();
    }

    private Leader leaderOver(Gate below) {
        return new Leader(
                nodes,
                below,
                lacking,
                _ -> stack.guest(),
                partner,
                Duration.ofNanos(actor.node().settings().answerNanos()),
                actor::post,
                monitor::report);
    }

    private String targetId() {
        return nodes.pair() + "-target";
    }

    private @Nullable Export closeTarget() {
        daemon.unlist(targetId());
        return target.close();
    }

    private void fenceNow() {
        if (closeTarget() != null) {
            Gate _ = stack.closeTarget("this side has stopped");
        }
    }

    private void fence(long ticket) {
        Export gone = closeTarget();
        Gate edge = stack.closeTarget("this session is over");
        actor.begin(ticket, Culprit.LOCAL, () -> {
            if (gone != null) {
                server.closeConnections(gone);
            }
            try {
                stack.fence(edge);
            } catch (BlockException e) {
                diskFailed = true;
                throw e;
            }
        });
    }

    /// From here on every request of the guest is answered by the promoted side: it waits at its
    /// shut gate until those before it are over.
    private void commit(long ticket) {
        Leader before = leader;
        if (before == null) {
            stack.shutGuest();
            lead(true);
        }
        Leader leading = leader;
        actor.begin(ticket, Culprit.LOCAL, () -> {
            if (before == null && leading != null) {
                stack.serve(leading.pair());
            }
            if (diskFailed) {
                stack.renewDisk(nodes::renewDisk);
                diskFailed = false;
            }
            stack.commit(lacking::change);
        });
    }

    private void changed(Action.Changed changed) {
        boolean ends = changed.from() == State.RUNNING || changed.from() == State.SYNCING;
        boolean promoted = changed.to() == State.FAILING_OVER;
        if (promoted || (ends && changed.to() != State.RUNNING && changed.to() != State.SYNCING)) {
            monitor.coloExit(Role.SECONDARY, promoted ? ExitReason.REQUEST : ExitReason.ERROR);
        }
    }
}
