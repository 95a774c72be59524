package dev.lockstep.colo.machine;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The simulation of a pair.
///
/// The link delivers messages in order until it breaks. Writes use separate connections. A write that the target's host
/// has received may be applied at any time until its session is fenced.
final class PairWorld extends World<PairHost> {
    /// The checkpoint settings of a pair that takes checkpoints automatically.
    static final Checkpoints AUTOMATIC_CHECKPOINTS =
            new Checkpoints(Optional.of(Duration.ofSeconds(5)), OnFullBuffers.CHECKPOINT);

    /// A write in transit to a replication target.
    record InFlightWrite(PairHost from, Nonce incarnation, Nonce session, PairHost.Write write) {}

    /// The size of the marked regions that a restarted node finds.
    final long markedBytes;

    final Invariants invariants;
    final Clients clients = new Clients(this);
    final PairHost a = new PairHost(this, "A");
    final PairHost b = new PairHost(this, "B");
    final Network.Link link = network.link(a, b);
    private HostedGuest supervisorA = HostedGuest.NONE;
    private HostedGuest supervisorB = HostedGuest.NONE;
    final List<InFlightWrite> sent = new ArrayList<>();
    final PairRuntime runtime = new PairRuntime(this);

    /// The automatic checkpoints that the operator has configured.
    Checkpoints checkpoints = Checkpoints.WHEN_ASKED;

    /// Whether an arbiter decides which node continues without its peer. No operator overrides it.
    boolean arbitrated;

    /// Whether both nodes run `colo node` without any operator commands.
    boolean unattended;

    /// Whether both nodes choose their roles.
    boolean negotiates;

    /// Whether a supervisor on each host runs the guest.
    boolean supervised;

    /// Whether an operator has forced a failover, and so accepted the loss of data.
    boolean forced;

    /// Whether the operator accepts no loss: nothing is forced or rolled back, and held writes are released only while
    /// the peer is switched off.
    boolean unforced;

    /// What a pair does that may continue without its peer.
    private final OnPeerLoss lenientPolicy;

    Mode mode = Mode.COLO;

    PairWorld(long seed, Mutation mutation, Map<Probe, Integer> probes, @Nullable Consumer<String> trace) {
        super(seed, mutation, probes, trace);
        hosts.addAll(List.of(a, b));
        markedBytes = seed % 2 == 0 ? 0 : Long.MAX_VALUE;
        lenientPolicy = seed % 3 == 0 ? OnPeerLoss.CONTINUE : OnPeerLoss.WAIT;
        this.invariants = new Invariants(this);
        a.asPrimary = true;
    }

    private Settings settings(
            Mode chosen, OnPeerLoss onPeerLoss, boolean rejoins, long ioTimeoutMillis, Settings.Buffers buffers) {
        mode = chosen;
        ModeChoice choice =
                new ModeChoice(chosen, chance(50) ? ModeChoice.Source.EXPLICIT : ModeChoice.Source.INFERRED);
        return new Settings(
                choice,
                onPeerLoss,
                rejoins,
                negotiates,
                ioTimeoutMillis * MILLI,
                Timing.HEARTBEAT_TIMEOUT_NANOS,
                buffers,
                checkpoints,
                arbitrated,
                supervised,
                MemberSettings.NONE);
    }

    /// Returns the settings of a pair in one of some modes, with any buffers and any reaction to a lost peer.
    private Settings randomSettings(boolean rejoins, Mode... modes) {
        Mode chosen = modes[random.nextInt(modes.length)];
        checkpoints = chosen == Mode.CHECKPOINT ? AUTOMATIC_CHECKPOINTS : Checkpoints.WHEN_ASKED;
        Settings.Buffers buffers = chosen == Mode.SYNC && chance(60)
                ? Settings.Buffers.NONE
                : chance(35) ? Settings.Buffers.DURABLE : Settings.Buffers.VOLATILE;
        return settings(chosen, chance(30) ? OnPeerLoss.STOP : lenientPolicy, rejoins, 3_000, buffers);
    }

    /// Runs one history in which operators give any commands.
    void run(int moves) {
        boolean paired = chance(80);
        arbitrated = chance(30);
        negotiates = chance(40);
        PairScheduler scheduler = new PairScheduler(
                this, runtime, mutation.settings(randomSettings(negotiates || chance(50), Mode.values())));
        if (paired) {
            scheduler.startPair();
        }
        for (int move = 0; move < moves; move++) {
            scheduler.randomMove();
            invariants.check();
        }
    }

    /// Runs one history of a pair without an arbiter, in which operators give any commands that accept no loss.
    void runUnforced(int moves) {
        unforced = true;
        negotiates = chance(60);
        PairScheduler scheduler =
                new PairScheduler(this, runtime, randomSettings(negotiates || chance(50), Mode.SYNC, Mode.CHECKPOINT));
        scheduler.startPair();
        for (int move = 0; move < moves; move++) {
            scheduler.randomMove();
            invariants.check();
        }
    }

    /// Runs a pair without an operator through faults, and then until it is in sync again.
    void runUnattended(int moves) {
        arbitrated = chance(50);
        negotiates = true;
        new UnattendedPair(
                        this,
                        runtime,
                        new PairScheduler(this, runtime, randomSettings(true, Mode.SYNC, Mode.CHECKPOINT)))
                .run(moves);
    }

    /// Runs a pair with an arbiter through faults and switchovers, under clients on three hosts.
    void serveClients(int moves) {
        arbitrated = true;
        negotiates = true;
        new UnattendedPair(
                        this,
                        runtime,
                        new PairScheduler(this, runtime, randomSettings(true, Mode.SYNC, Mode.CHECKPOINT)))
                .serveClients(moves);
    }

    /// Runs a virtual machine with an arbiter through faults, and then until it is protected again.
    void runVirtualMachine(int moves, HostedGuest onA, HostedGuest onB) {
        supervisorA = onA;
        supervisorB = onB;
        arbitrated = true;
        negotiates = true;
        supervised = true;
        Settings settings = settings(
                Mode.COLO, chance(20) ? OnPeerLoss.STOP : OnPeerLoss.CONTINUE, true, 3_000, Settings.Buffers.DURABLE);
        new UnattendedPair(this, runtime, new PairScheduler(this, runtime, settings)).runVirtualMachine(moves);
    }

    /// Runs a pair through one fault, until it is in sync again.
    void survive(SingleFault fault) {
        Settings settings = fault == SingleFault.UNSEEN_FAILED_WRITE_BACK ? anyPair() : pairThatSurvives(fault);
        new UnattendedPair(this, runtime, new PairScheduler(this, runtime, settings)).survive(fault);
    }

    /// Omits `colo` mode with an arbiter, where a lease that expires lets the secondary fail over to its checkpoint.
    private Settings anyPair() {
        negotiates = chance(50);
        arbitrated = chance(50);
        return arbitrated ? randomSettings(true, Mode.SYNC, Mode.CHECKPOINT) : randomSettings(true, Mode.values());
    }

    private Settings pairThatSurvives(SingleFault fault) {
        negotiates = fault != SingleFault.POWER_CUT || chance(70);
        boolean forwards = negotiates && (fault != SingleFault.POWER_CUT || chance(70));
        arbitrated = fault == SingleFault.LOST_ARBITER_REPLY
                || (forwards && fault != SingleFault.FAILED_WRITE_BACK_ALONE && chance(50));
        return forwards ? randomSettings(true, Mode.SYNC, Mode.CHECKPOINT) : randomSettings(true, Mode.COLO);
    }

    /// Returns a pair without an arbiter whose nodes choose their roles.
    UnattendedPair unattendedPair() {
        negotiates = true;
        Settings settings = randomSettings(true, Mode.SYNC, Mode.CHECKPOINT);
        return new UnattendedPair(this, runtime, new PairScheduler(this, runtime, settings));
    }

    /// Runs a pair with durable buffers whose link breaks whenever a resync has begun.
    void flap(int times) {
        negotiates = true;
        Settings settings = settings(Mode.SYNC, OnPeerLoss.CONTINUE, true, 3_000, Settings.Buffers.DURABLE);
        new UnattendedPair(this, runtime, new PairScheduler(this, runtime, settings)).flap(times);
    }

    HostedGuest supervisor(PairHost host) {
        return host == a ? supervisorA : supervisorB;
    }

    /// Runs a pair without faults until both nodes are stopped.
    void stopTogether() {
        faultFree = true;
        PairScheduler scheduler = new PairScheduler(
                this, runtime, settings(Mode.COLO, OnPeerLoss.CONTINUE, false, 3_000, Settings.Buffers.VOLATILE));
        scheduler.startPair();
        scheduler.stopBoth();
    }

    /// Runs a pair without faults whose guest writes faster than checkpoints are taken.
    void overload(int ticks) {
        faultFree = true;
        checkpoints = new Checkpoints(Optional.empty(), OnFullBuffers.CHECKPOINT);
        PairScheduler scheduler = new PairScheduler(
                this,
                runtime,
                settings(Mode.CHECKPOINT, OnPeerLoss.CONTINUE, false, 60_000, Settings.Buffers.VOLATILE));
        scheduler.startPair();
        scheduler.overload(ticks);
    }

    /// The rules for clients and for a virtual machine do not allow for the loss of unflushed writes.
    @Override
    boolean mayLoseUnflushedWrites() {
        return !clients.areActive() && !supervised;
    }

    PairHost peer(PairHost host) {
        return host == a ? b : a;
    }

    /// Fails a primary's writes in flight to its target. They may still be applied.
    void failWrites(PairHost host) {
        for (PairHost.Write write : host.writes) {
            if (write.remote == PairHost.Write.Remote.PENDING) {
                write.remote = PairHost.Write.Remote.FAILED;
            }
        }
        host.writes.removeIf(write -> write.copy && write.remote == PairHost.Write.Remote.FAILED);
        host.remote = null;
        host.copyAt = PairHost.NOTHING;
    }

    /// Delivers one write to the target's host, which applies it unless its session has ended.
    void deliverWrite(InFlightWrite write) {
        PairHost to = peer(write.from());
        boolean answered = link.up
                && write.from().isUp()
                && write.from().up().incarnation.equals(write.incarnation())
                && write.write().remote == PairHost.Write.Remote.PENDING;
        boolean admitted = to.isUp() && write.session().equals(to.target);
        if (admitted && to.drive.hangs()) {
            sent.add(write);
            return;
        }
        boolean written = admitted && to.drive.acceptsWrite();
        if (written) {
            to.applyAsTarget(write.write().block, write.write().value);
        }
        if (written && (!write.write().durable || mutation.syncDurableWrite(to))) {
            if (to.saving && to.bufferUse().filling() && chance(20)) {
                post(to, new Event.Filling());
            }
            if (answered) {
                write.write().remote = PairHost.Write.Remote.DONE;
                write.from().writes.removeIf(it -> it == write.write() && it.copy);
            } else {
                hit(Probe.LATE_WRITE_APPLIED_ON_ONE_NODE);
            }
            return;
        }
        if (answered) {
            failWrites(write.from());
            post(write.from(), new Event.RemoteFailed(Optional.empty(), "the target refused a write"));
        } else {
            hit(Probe.LATE_WRITE_REFUSED_BY_THE_FENCE);
        }
    }
}
