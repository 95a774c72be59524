package dev.lockstep.colo.machine;

import java.util.Optional;

/// Chooses the next move of a simulation: a write, a command, a fault, a message delivery or a clock tick.
final class PairScheduler {
    private static final int PAIRING_MOVES_MAX = 200;
    private static final int FAULT_FREE_MOVES = 25;
    private static final long TICK_MILLIS = 200;

    /// How long a secondary throttles its primary before its buffers are full.
    private static final long BUFFER_FILL_MILLIS = 2_000;

    final PairWorkload workload;
    final Operator operator;
    private final FaultInjector faults;
    private final PairWorld world;
    private final PairRuntime runtime;

    PairScheduler(PairWorld world, PairRuntime runtime, Settings settings) {
        this.world = world;
        this.runtime = runtime;
        this.workload = new PairWorkload(world, runtime);
        this.operator = new Operator(world, runtime, settings);
        this.faults = new FaultInjector(world);
    }

    /// Starts a pair that is running or resynchronising, which is the initial state of most histories.
    void startPair() {
        if (world.negotiates) {
            operator.start(world.b, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
            operator.start(world.a, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
            operator.command(world.a, new Order.Failover(FailoverTo.LATEST, false));
            for (int round = 0; round < 10 && world.a.isUp() && world.b.isUp() && !bothAre(State.RUNNING); round++) {
                runWithoutFaults();
                passTime();
            }
            return;
        }
        operator.start(world.b, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
        boolean full = world.chance(30);
        operator.start(world.a, Role.PRIMARY, full ? SyncMode.FULL : SyncMode.NONE, false);
        for (int move = 0; move < PAIRING_MOVES_MAX; move++) {
            if (!world.a.isUp() || world.a.up().state() != State.WAITING) {
                return;
            }
            if (!world.network.deliver()) {
                completeAction();
            }
        }
    }

    /// Makes one random move. The weights let a history of 100 moves visit several states.
    void randomMove() {
        int roll = world.random.nextInt(1000);
        if (roll < 10) {
            runWithoutFaults();
        } else if (roll < 520) {
            progress();
        } else if (roll < 600) {
            workload.issueWrite(anyPrimary());
        } else if (roll < 680) {
            workload.advanceWrite(anyPrimary());
        } else if (roll < 760) {
            workload.deliverWrite();
        } else if (roll < 770) {
            workload.flush(anyPrimary());
        } else if (roll < 790) {
            workload.secondaryGuestWrites(world.peer(anyPrimary()));
        } else if (roll < 860) {
            workload.advanceResync(anyPrimary());
        } else if (roll < 910) {
            passTime();
        } else if (roll < 955) {
            operator.randomCommand(anyHost());
        } else if (roll < 962) {
            faults.crash(anyHost());
        } else if (roll < 987) {
            operator.restart(world.a.isUp() ? world.b : world.a);
        } else if (roll < 993) {
            faults.toggleLink(world.link);
        } else if (roll < 994) {
            faults.failDisk(anyHost());
        } else if (roll < 996) {
            breakDrive(anyHost(), /* unseen= */ roll == 995);
        } else {
            failOperation(anyHost());
        }
    }

    private void breakDrive(PairHost host, boolean unseen) {
        if (unseen && host.target != null && world.mayLoseUnflushedWrites()) {
            faults.failOwnFlush(host);
        } else {
            faults.breakDrive(host);
        }
    }

    private void failOperation(PairHost host) {
        if (host.remote != null && world.chance(70)) {
            world.failWrites(host);
            runtime.step(host, new Event.RemoteFailed(Optional.empty(), "a fault"));
        } else {
            faults.failOperation(host);
        }
    }

    private PairHost anyHost() {
        return world.chance(50) ? world.a : world.b;
    }

    /// Runs without faults for a while, so that pending operations complete.
    void runWithoutFaults() {
        for (int move = 0; move < FAULT_FREE_MOVES; move++) {
            progress();
            workload.advanceResync(anyPrimary());
            workload.advanceWrite(anyPrimary());
            workload.deliverWrite();
            world.invariants.check();
        }
    }

    /// Returns a host that is a primary, if there is one.
    private PairHost anyPrimary() {
        PairHost host = anyHost();
        return host.is(Role.PRIMARY) ? host : world.peer(host);
    }

    /// Delivers one event or completes one action.
    void progress() {
        if (world.chance(50)) {
            if (!world.network.deliver()) {
                completeAction();
            }
        } else {
            completeAction();
        }
    }

    private void completeAction() {
        PairHost host = anyHost();
        if (!(host.isUp() && runtime.finishOne(host))) {
            PairHost other = world.peer(host);
            if (other.isUp()) {
                runtime.finishOne(other);
            }
        }
    }

    void passTime() {
        int[] millis = {50, 200, 200, 300, 700, 1500};
        world.advanceClock(millis[world.random.nextInt(millis.length)]);
        heartbeat(world.a, world.b);
        heartbeat(world.b, world.a);
        for (PairHost host : new PairHost[] {world.a, world.b}) {
            if (host.isUp() && world.chance(90)) {
                runtime.step(host, new Event.Clock());
            }
            if (world.chance(20)) {
                world.arbiter.readGrant(host);
            }
            host.drive.checkTimeout();
            if (world.chance(15)) {
                host.drive.become(SimulatedDrive.Condition.WORKING);
            }
        }
    }

    void heartbeat(PairHost from, PairHost to) {
        boolean lost = !world.faultFree && world.chance(15);
        if (!from.is(Role.PRIMARY) || !to.isUp() || !world.link.up || lost) {
            return;
        }
        Optional<Nonce> session = from.up().session();
        if (session.isPresent() && session.equals(to.up().session())) {
            runtime.step(to, new Event.Heard(session.get()));
            if (from.isUp() && to.isUp() && to.up().confirms(session.get())) {
                boolean stopping = to.up().isStopping();
                runtime.step(from, new Event.Confirmed(session.get(), world.nanos()));
                if (stopping && from.isUp()) {
                    runtime.step(from, new Event.SecondaryStopping(session.get()));
                }
            }
            if (from.isUp() && (world.faultFree || world.chance(90))) {
                BufferUse use = to.bufferUse();
                runtime.step(from, new Event.Heard(session.get()));
                if (from.isUp() && world.mode != Mode.SYNC) {
                    runtime.step(from, new Event.Buffered(session.get(), use));
                }
            }
        }
    }

    /// Stops both nodes of a running pair in quick succession.
    void stopBoth() {
        while (!bothAre(State.RUNNING)) {
            runWithoutFaults();
        }
        PairHost first = anyHost();
        operator.stop(first);
        for (int move = world.random.nextInt(FAULT_FREE_MOVES); move > 0; move--) {
            workload.issueWrite(world.a);
            workload.advanceWrite(world.a);
            workload.deliverWrite();
            progress();
        }
        operator.stop(world.peer(first));
        while (world.a.isUp() || world.b.isUp()) {
            runWithoutFaults();
        }
    }

    /// Simulates a guest that writes continuously while disks and messages are slow.
    void overload(int ticks) {
        while (!bothAre(State.RUNNING)) {
            runWithoutFaults();
        }
        long filling = 0;
        for (int tick = 0; tick < ticks; tick++) {
            for (int write = 0; write < Host.BLOCKS; write++) {
                workload.issueWrite(world.a);
                workload.advanceWrite(world.a);
                workload.deliverWrite();
            }
            if (world.chance(30)) {
                progress();
            }
            world.advanceClock(TICK_MILLIS);
            heartbeat(world.a, world.b);
            runtime.step(world.a, new Event.Clock());
            runtime.step(world.b, new Event.Clock());
            filling = world.a.guestOpen && world.b.bufferUse().filling() ? filling + 1 : 0;
            Invariants.require(
                    filling * TICK_MILLIS < BUFFER_FILL_MILLIS, "a checkpoint comes before the buffers are full");
            world.invariants.check();
        }
    }

    boolean bothAre(State state) {
        return world.a.up().state() == state && world.b.up().state() == state;
    }
}
