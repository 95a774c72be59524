package dev.lockstep.colo.machine;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SplittableRandom;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A single-threaded simulation of two hosts, a network and a clock, determined by one seed.
///
/// The link delivers messages in order until it breaks. Messages in flight are then lost, or arrive late, in any
/// order and possibly twice; replies on a broken connection never arrive. Writes use separate connections. A write
/// that the target's host has received may be applied at any time until its session is fenced.
final class World {
    private static final int INTERNAL = 0;
    private static final int LATE = -1;
    private static final long MILLI = 1_000_000;

    /// The checkpoint settings of a pair that takes checkpoints automatically.
    static final Checkpoints AUTOMATIC_CHECKPOINTS =
            new Checkpoints(Optional.of(Duration.ofSeconds(5)), OnFullBuffers.CHECKPOINT);

    /// An event in transit to a process. It is dropped if that process exits.
    record Envelope(Host to, Nonce incarnation, Event event, int connection) {}

    /// The sender of a request that awaits a reply.
    record Caller(Host host, Nonce incarnation, long call, int connection, Message.Request request) {}

    /// A write in transit to a replication target.
    record InFlightWrite(Host from, Nonce incarnation, Nonce session, Host.Write write) {}

    final SplittableRandom random;

    /// The size of the marked regions that a restarted node finds.
    final long markedBytes;

    final Mutation mutation;
    final Invariants invariants;
    final Clients clients = new Clients(this);
    final Host a = new Host("A");
    final Host b = new Host("B");
    private final SimulatedDrive driveA = new SimulatedDrive(this, a);
    private final SimulatedDrive driveB = new SimulatedDrive(this, b);
    final SimulatedSupervisor.Outside outside = new SimulatedSupervisor.Outside();
    private final SimulatedSupervisor supervisorA = new SimulatedSupervisor(this, a);
    private final SimulatedSupervisor supervisorB = new SimulatedSupervisor(this, b);
    final List<Envelope> envelopes = new ArrayList<>();
    final List<InFlightWrite> sent = new ArrayList<>();
    final Map<Long, Caller> callers = new HashMap<>();
    final Map<Probe, Integer> probes;
    final SimulatedRuntime runtime = new SimulatedRuntime(this);
    private final @Nullable Consumer<String> trace;
    private long counter;
    private long nanos = 1_000 * MILLI;
    boolean linkUp = true;

    /// The automatic checkpoints that the operator has configured.
    Checkpoints checkpoints = Checkpoints.WHEN_ASKED;

    /// Whether an arbiter decides which node continues without its peer. No operator overrides it.
    boolean arbitrated;

    /// The arbiter's last grant, and the number of its grants.
    private Optional<Claim.Grant> granted = Optional.empty();

    private int revision;

    /// Whether every reply of the arbiter is lost.
    boolean losesArbiterReplies;

    /// A delayed claim that may still reach the arbiter, unless another is granted first.
    private @Nullable Runnable late;

    /// Whether random process crashes are disabled.
    boolean faultFree;

    /// Whether both nodes run `colo node` without any operator commands.
    boolean unattended;

    /// Whether both nodes choose their roles.
    boolean negotiates;

    /// Whether a disk has failed in this history.
    boolean hadDiskFailure;

    /// Whether a supervisor on each host runs the guest.
    boolean supervised;

    Mode mode = Mode.COLO;

    int connection = 1;

    World(long seed, Mutation mutation, Map<Probe, Integer> probes, @Nullable Consumer<String> trace) {
        this.random = new SplittableRandom(seed);
        markedBytes = seed % 2 == 0 ? 0 : Long.MAX_VALUE;
        this.mutation = mutation;
        this.probes = probes;
        this.trace = trace;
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
                supervised);
    }

    /// Returns the settings of a pair in one of some modes, with any buffers and any reaction to a lost peer.
    private Settings randomSettings(boolean rejoins, Mode... modes) {
        Mode chosen = modes[random.nextInt(modes.length)];
        checkpoints = chosen == Mode.CHECKPOINT ? AUTOMATIC_CHECKPOINTS : Checkpoints.WHEN_ASKED;
        Settings.Buffers buffers = chosen == Mode.SYNC && chance(60)
                ? Settings.Buffers.NONE
                : chance(35) ? Settings.Buffers.DURABLE : Settings.Buffers.VOLATILE;
        return settings(chosen, chance(30) ? OnPeerLoss.STOP : OnPeerLoss.CONTINUE, rejoins, 3_000, buffers);
    }

    /// Runs one history in which operators give any commands.
    void run(int moves) {
        boolean paired = chance(80);
        arbitrated = chance(30);
        negotiates = chance(40);
        Scheduler scheduler = new Scheduler(
                this, runtime, mutation.settings(randomSettings(negotiates || chance(50), Mode.values())));
        if (paired) {
            scheduler.startPair();
        }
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
                        this, runtime, new Scheduler(this, runtime, randomSettings(true, Mode.SYNC, Mode.CHECKPOINT)))
                .run(moves);
    }

    /// Runs a pair with an arbiter through faults and switchovers, under clients on three hosts.
    void serveClients(int moves) {
        arbitrated = true;
        negotiates = true;
        new UnattendedPair(
                        this, runtime, new Scheduler(this, runtime, randomSettings(true, Mode.SYNC, Mode.CHECKPOINT)))
                .serveClients(moves);
    }

    /// Runs a virtual machine with an arbiter through faults, and then until it is protected again.
    void runVirtualMachine(int moves) {
        arbitrated = true;
        negotiates = true;
        supervised = true;
        Settings settings = settings(
                Mode.COLO, chance(20) ? OnPeerLoss.STOP : OnPeerLoss.CONTINUE, true, 3_000, Settings.Buffers.DURABLE);
        new UnattendedPair(this, runtime, new Scheduler(this, runtime, settings)).runVirtualMachine(moves);
    }

    /// Runs a pair through one fault, until it is in sync again.
    void survive(SingleFault fault) {
        negotiates = fault != SingleFault.POWER_CUT || chance(70);
        boolean forwards = negotiates && (fault != SingleFault.POWER_CUT || chance(70));
        arbitrated = fault == SingleFault.LOST_ARBITER_REPLY
                || (forwards && fault != SingleFault.FAILED_WRITE_BACK_ALONE && chance(50));
        Settings settings =
                forwards ? randomSettings(true, Mode.SYNC, Mode.CHECKPOINT) : randomSettings(true, Mode.COLO);
        new UnattendedPair(this, runtime, new Scheduler(this, runtime, settings)).survive(fault);
    }

    /// Runs a pair with durable buffers whose link breaks whenever a resync has begun.
    void flap(int times) {
        negotiates = true;
        Settings settings = settings(Mode.SYNC, OnPeerLoss.CONTINUE, true, 3_000, Settings.Buffers.DURABLE);
        new UnattendedPair(this, runtime, new Scheduler(this, runtime, settings)).flap(times);
    }

    SimulatedDrive drive(Host host) {
        return host == a ? driveA : driveB;
    }

    SimulatedSupervisor supervisor(Host host) {
        return host == a ? supervisorA : supervisorB;
    }

    /// Runs a pair without faults until both nodes are stopped.
    void stopTogether() {
        faultFree = true;
        Scheduler scheduler = new Scheduler(
                this, runtime, settings(Mode.COLO, OnPeerLoss.CONTINUE, false, 3_000, Settings.Buffers.VOLATILE));
        scheduler.startPair();
        scheduler.stopBoth();
    }

    /// Runs a pair without faults whose guest writes faster than checkpoints are taken.
    void overload(int ticks) {
        faultFree = true;
        checkpoints = new Checkpoints(Optional.empty(), OnFullBuffers.CHECKPOINT);
        Scheduler scheduler = new Scheduler(
                this,
                runtime,
                settings(Mode.CHECKPOINT, OnPeerLoss.CONTINUE, false, 60_000, Settings.Buffers.VOLATILE));
        scheduler.startPair();
        scheduler.overload(ticks);
    }

    long nanos() {
        return nanos;
    }

    Host peer(Host host) {
        return host == a ? b : a;
    }

    boolean chance(int percent) {
        return random.nextInt(100) < percent;
    }

    int value() {
        return (int) ++counter;
    }

    long id() {
        return ++counter;
    }

    Nonce nonce() {
        return new Nonce(0, ++counter);
    }

    StepInput input() {
        return new StepInput(nanos, nonce());
    }

    void advanceClock(long millis) {
        nanos += millis * MILLI;
    }

    void hit(Probe probe) {
        probes.merge(probe, 1, Integer::sum);
    }

    void trace(Supplier<String> line) {
        if (trace != null) {
            trace.accept(line.get());
        }
    }

    /// Queues an event that a host's own daemon has generated.
    void post(Host to, Event event) {
        envelopes.add(new Envelope(to, to.up().incarnation, event, INTERNAL));
    }

    void transmit(Host to, Nonce incarnation, Event event) {
        envelopes.add(new Envelope(to, incarnation, event, connection));
    }

    /// Delivers one deliverable event. Returns false if there is none.
    boolean deliver() {
        if (envelopes.isEmpty()) {
            return false;
        }
        int index = random.nextInt(envelopes.size());
        Envelope envelope = envelopes.get(index);
        if (envelope.connection() == LATE && chance(90)) {
            return true;
        }
        if (envelope.connection() > INTERNAL) {
            // A connection preserves order, so deliver its oldest message.
            index = 0;
            while (envelopes.get(index).connection() <= INTERNAL) {
                index++;
            }
            envelope = envelopes.get(index);
        }
        boolean again = envelope.connection() == LATE && chance(30);
        if (!again) {
            envelopes.remove(index);
        }
        receive(envelope);
        return true;
    }

    private void receive(Envelope envelope) {
        Host to = envelope.to();
        if (!to.isUp() || !to.up().incarnation.equals(envelope.incarnation())) {
            if (envelope.connection() == connection) {
                breakConnection();
            }
            return;
        }
        Event event = envelope.event();
        switch (event) {
            case Event.Replied replied -> {
                to.calls.remove(replied.call());
                if (to.up().operation instanceof Operation.Joining joining && joining.ticket() == replied.call()) {
                    to.recordDivergence(replied.reply());
                }
            }
            case Event.Refused refused -> {
                to.calls.remove(refused.call());
                if (to.up().operation instanceof Operation.Joining joining && joining.ticket() == refused.call()) {
                    joining.join().ifPresent(join -> invariants.refused(to, join));
                }
            }
            case Event.Unreachable unreachable -> to.calls.remove(unreachable.call());
            default -> {}
        }
        if (event instanceof Event.PeerRequest(long ignored, Message.Request request)
                && envelope.connection() == LATE) {
            // No caller waits for a late request. Give it a unique ID, because it may be delivered again.
            long own = id();
            callers.put(own, new Caller(to, envelope.incarnation(), 0, LATE, request));
            event = new Event.PeerRequest(own, request);
        }
        runtime.step(to, event);
    }

    /// Delivers the arbiter's reply to a claim, unless either is lost. Clock skew is unbounded, so a lease can
    /// expire at any time.
    void arbitrate(Host host, long ticket, Claim claim) {
        if (late != null && chance(50)) {
            late.run();
            late = null;
        }
        Optional<Event.FailureSource> obstacle = claim.obstacle(granted, chance(50));
        int seen = revision;
        Runnable grant = () -> {
            if (obstacle.isEmpty() && revision == seen) {
                granted = Optional.of(claim.grant());
                revision++;
            }
        };
        if (chance(20)) {
            late = grant;
            if (host.is(Role.PRIMARY)) {
                hit(Probe.WRITES_SUSPENDED_WITHOUT_ARBITER);
            }
            runtime.step(host, new Event.Failed(ticket, Event.FailureSource.ARBITER, "out of reach"));
            return;
        }
        grant.run();
        Optional<Event.FailureSource> failure =
                losesArbiterReplies || chance(10) ? Optional.of(Event.FailureSource.ARBITER) : obstacle;
        runtime.step(
                host,
                failure.<Event>map(source -> new Event.Failed(ticket, source, "not granted"))
                        .orElseGet(() -> new Event.Done(ticket)));
    }

    /// Lets a primary read the last grant, as it does when it renews its lease.
    void readGrant(Host host) {
        if (host.is(Role.PRIMARY)) {
            granted.ifPresent(grant -> post(host, new Event.GrantRead(grant)));
        }
    }

    /// Whether the arbiter would let a node continue without its peer.
    boolean wouldGrant(Host host) {
        DurableRecord record = host.up().record().orElseThrow();
        return new Claim(record.identity(), record.role(), Claim.Terms.UNLESS_TAKEN)
                .obstacle(granted, false)
                .isEmpty();
    }

    /// Breaks the connection: replies are lost, requests are lost or delayed, and calls get no reply.
    void breakConnection() {
        trace(() -> "  the connection breaks");
        for (int index = envelopes.size() - 1; index >= 0; index--) {
            Envelope envelope = envelopes.get(index);
            if (envelope.connection() != connection) {
                continue;
            }
            envelopes.remove(index);
            if (envelope.event() instanceof Event.PeerRequest && chance(50)) {
                envelopes.add(new Envelope(envelope.to(), envelope.incarnation(), envelope.event(), LATE));
            }
        }
        connection++;
        for (Host host : List.of(a, b)) {
            if (!host.isUp()) {
                continue;
            }
            for (long call : host.calls) {
                post(host, new Event.Unreachable(call, "the connection broke"));
            }
            host.calls.clear();
            if (chance(70)) {
                post(host, new Event.LinkLost("the connection broke"));
            }
            if (host.remote != null && chance(70)) {
                failWrites(host);
                post(host, new Event.RemoteFailed("the connection broke"));
            }
        }
    }

    /// Fails a primary's writes in flight to its target. They may still be applied.
    void failWrites(Host host) {
        for (Host.Write write : host.writes) {
            if (write.remote == Host.Write.Remote.PENDING) {
                write.remote = Host.Write.Remote.FAILED;
            }
        }
        host.writes.removeIf(write -> write.copy && write.remote == Host.Write.Remote.FAILED);
        host.remote = null;
        host.copyAt = Host.NOTHING;
    }

    /// Delivers one write to the target's host, which applies it unless its session has ended.
    void deliverWrite(InFlightWrite write) {
        Host to = peer(write.from());
        boolean answered = linkUp
                && write.from().isUp()
                && write.from().up().incarnation.equals(write.incarnation())
                && write.write().remote == Host.Write.Remote.PENDING;
        boolean admitted = to.isUp() && write.session().equals(to.target);
        if (admitted && drive(to).hangs()) {
            sent.add(write);
            return;
        }
        if (admitted && drive(to).acceptsWrite()) {
            to.applyAsTarget(write.write().block, write.write().value);
            if (to.saving && to.bufferUse().filling() && chance(20)) {
                post(to, new Event.Filling());
            }
            if (answered) {
                write.write().remote = Host.Write.Remote.DONE;
                write.from().writes.removeIf(it -> it == write.write() && it.copy);
            } else {
                hit(Probe.LATE_WRITE_APPLIED_ON_ONE_NODE);
            }
            return;
        }
        if (answered) {
            failWrites(write.from());
            post(write.from(), new Event.RemoteFailed("the target refused a write"));
        } else {
            hit(Probe.LATE_WRITE_REFUSED_BY_THE_FENCE);
        }
    }

    void crash(Host host, boolean power) {
        trace(() -> host.name + (power ? " loses its power" : " crashes"));
        // A power failure may lose unflushed writes, so the disk is not linearizable across one.
        host.crash(power && !clients.areActive() && !supervised, random.nextLong());
        supervisor(host).crash();
        envelopes.removeIf(envelope -> envelope.to() == host);
        breakConnection();
    }
}
