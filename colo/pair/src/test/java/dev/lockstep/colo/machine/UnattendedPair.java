package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.SimulatedDrive.Condition;
import dev.lockstep.colo.machine.pair.PairOperation;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;

/// Simulates a pair whose nodes choose their roles automatically and are restarted by a service manager.
record UnattendedPair(PairWorld world, PairRuntime runtime, PairScheduler scheduler) {
    private static final int TICK_MILLIS = 200;

    private static final int SUPERVISOR_MOVES_PER_TICK = 3;

    /// One minute.
    private static final int TICKS_MAX = 300;

    private static final int INTERRUPTIONS_MAX = 20;

    void run(int moves) {
        startPair();
        for (int move = 0; move < moves; move++) {
            move();
        }
        recover();
    }

    void serveClients(int moves) {
        startPair();
        world.clients.start();
        for (int move = 0; move < moves; move++) {
            if (world.chance(60)) {
                world.clients.move(scheduler.workload);
            } else {
                move();
            }
        }
        world.clients.check();
    }

    void runVirtualMachine(int moves) {
        startPair();
        for (int move = 0; move < moves; move++) {
            PairHost host = world.chance(50) ? world.a : world.b;
            if (world.chance(2)) {
                // Faults are frequent, and most of the protocol is reached only between them.
                world.faultFree = true;
                tick();
                world.faultFree = false;
            } else if (world.chance(60)) {
                world.supervisor(host).move(scheduler.workload);
            } else {
                scheduler.randomMove();
            }
            world.invariants.check();
        }
        recover();
    }

    void survive(SingleFault fault) {
        startPair();
        world.faultFree = true;
        PairHost victim = world.chance(70) ? world.a : world.b;
        for (int move = world.random.nextInt(30); move > 0; move--) {
            scheduler.workload.issueWrite(world.a);
            scheduler.workload.advanceWrite(world.a);
            scheduler.workload.deliverWrite();
        }
        switch (fault) {
            case POWER_CUT -> world.crash(victim, /* power= */ true);
            case COPY_BACK_TO_FULL_DRIVE -> interruptCopyBack(() -> world.a.drive.become(Condition.FULL));
            case COPY_BACK_DISCONNECTED -> interruptCopyBack(this::breakConnection);
            case COPY_BACK_CRASHED -> interruptCopyBack(() -> world.crash(world.a, /* power= */ true));
            case COPY_BACK_OVER_FLAKY_LINK -> copyBackOverFlakyLink();
            case COPY_BACK_AFTER_OUTAGE -> interruptJoin();
            case COPY_BACK_FROM_DEAD_DRIVE -> copyBackFromDeadDrive();
            case FAILED_WRITE_BACK -> serveWith(Condition.FAILING, victim);
            case FAILED_WRITE_BACK_ALONE -> {
                world.link.up = false;
                runtime.step(world.a, new Event.LinkLost(Optional.empty(), "the link is cut"));
                world.link.breakConnection();
                serveWith(Condition.FAILING, world.a);
            }
            case UNSEEN_FAILED_WRITE_BACK -> loseWriteUnseen();
            case HANG -> serveWith(Condition.HUNG, victim);
            case BOTH_FULL -> serveWith(Condition.FULL, world.a, world.b);
            case LOST_ARBITER_REPLY -> loseArbiterReplies();
        }
        recover();
        boolean mayLose =
                fault == SingleFault.FAILED_WRITE_BACK_ALONE || fault == SingleFault.COPY_BACK_FROM_DEAD_DRIVE;
        for (int block = 0; block < Host.BLOCKS && !mayLose; block++) {
            Invariants.require(
                    world.a.contents()[block] >= world.invariants.lastAcknowledged[block],
                    "a single fault loses no acknowledged write");
        }
    }

    void flap(int times) {
        startPair();
        world.faultFree = true;
        for (int flap = 0; flap < times; flap++) {
            breakConnection();
            while (!scheduler.bothAre(State.SYNCING)) {
                scheduler.progress();
                if (world.network.isIdle() && world.a.pending.isEmpty() && world.b.pending.isEmpty()) {
                    scheduler.passTime();
                }
            }
        }
        world.crash(world.b, /* power= */ false);
        restartIfDown(world.b);
        Invariants.require(world.b.up().hasCheckpoint(), "the state from before a resync is kept");
        recover();
    }

    private void breakConnection() {
        world.link.breakConnection();
        runtime.step(world.a, new Event.LinkLost(Optional.empty(), "the link flaps"));
        runtime.step(world.b, new Event.LinkLost(Optional.empty(), "the link flaps"));
    }

    /// Cuts the primary's power, and injects a fault when it begins to copy back. The fault lasts for longer than every
    /// time-out. A primary that hands over instead meets no fault.
    private void interruptCopyBack(Runnable fault) {
        world.crash(world.a, /* power= */ true);
        restartIfDown(world.a);
        if (!awaitCopyBack()) {
            return;
        }
        fault.run();
        for (int tick = 0; tick < TICKS_MAX / 5; tick++) {
            tick();
        }
        if (world.a.is(Role.SECONDARY) && world.b.is(Role.SECONDARY)) {
            requireFailoverAdvice();
        }
    }

    /// Cuts the primary's power, and injects a fault into each copy back up to a limit. Returns how many have met it.
    private int interruptCopiesBack(Runnable fault) {
        world.crash(world.a, /* power= */ true);
        restartIfDown(world.a);
        int copies = 0;
        for (; copies < INTERRUPTIONS_MAX && awaitCopyBack(); copies++) {
            fault.run();
            while (world.a.pending.stream().anyMatch(Action.CopyBack.class::isInstance)) {
                scheduler.progress();
            }
        }
        return copies;
    }

    private void copyBackOverFlakyLink() {
        int copies = interruptCopiesBack(this::breakConnection);
        Invariants.require(copies == 0 || copies == INTERRUPTIONS_MAX, "a copy back outlasts the failures of the link");
    }

    private void copyBackFromDeadDrive() {
        int copies = interruptCopiesBack(() -> {
            world.hadDiskFailure = true;
            world.b.diskFailed = true;
            runtime.step(world.b, new Event.DiskFailed("cannot read", /* flush= */ false));
            breakConnection();
            // The drive passes its test before the primary's next join.
            while (world.b.isUp() && world.b.up().diskState() == DiskState.FAILED) {
                world.advanceClock(TICK_MILLIS);
                runtime.step(world.b, new Event.Clock());
                runtime.finishOne(world.b);
            }
        });
        Invariants.require(copies <= 1, "a primary does not repeat the copy from a failed drive");
    }

    /// Cuts the primary's power, and then the link when the primary has sent the join for its copy back.
    private void interruptJoin() {
        world.crash(world.a, /* power= */ true);
        restartIfDown(world.a);
        // An arbiter lets either node serve during an outage.
        if (world.a.up().settings().arbitrated()
                || !runUntil(() -> world.a.up().operation instanceof PairOperation.Joining it && it.copiesBack())) {
            return;
        }
        world.link.up = false;
        breakConnection();
        for (int tick = 0; tick < TICKS_MAX / 5; tick++) {
            tick();
        }
        world.link.up = true;
        Invariants.require(awaitCopyBack(), "a copy back outlasts the failures of the link");
    }

    /// Runs until the primary begins to copy back, and returns false if the pair continues without that.
    private boolean awaitCopyBack() {
        return runUntil(() -> world.a.pending.stream().anyMatch(Action.CopyBack.class::isInstance));
    }

    /// Runs the recovery of a crashed primary until a condition holds, and returns false if it ends before that.
    private boolean runUntil(BooleanSupplier condition) {
        while (!condition.getAsBoolean()) {
            if (world.b.is(Role.PRIMARY) || scheduler.bothAre(State.SYNCING)) {
                return false;
            }
            scheduler.progress();
            if (world.network.isIdle() && world.a.pending.isEmpty() && world.b.pending.isEmpty()) {
                // A longer step would count as a pause of the secondary, which is a further fault.
                world.advanceClock(TICK_MILLIS);
                scheduler.heartbeat(world.a, world.b);
                runtime.step(world.a, new Event.Clock());
                runtime.step(world.b, new Event.Clock());
            }
        }
        return true;
    }

    /// Stops a primary whose copy keeps failing, as an operator does to replace its drive.
    private void requireFailoverAdvice() {
        world.crash(world.a, /* power= */ false);
        runtime.step(world.b, new Event.LinkLost(Optional.empty(), "the primary has stopped"));
        scheduler.runWithoutFaults();
        Order failover = new Order.Failover(FailoverTo.LATEST, /* force= */ true);
        Invariants.require(
                world.b.up().advice().flatMap(Advice::order).equals(Optional.of(failover)),
                "the only usable disk has the advice that promotes it with all of its writes");
    }

    /// Runs the guest on faulty drives for longer than every time-out.
    private void serveWith(Condition condition, PairHost... faulty) {
        Stream.of(faulty).forEach(host -> host.drive.become(condition));
        scheduler.workload.issueWrite(world.a);
        for (int tick = 0; tick < TICKS_MAX / 5; tick++) {
            tick();
            scheduler.workload.flush(world.a);
        }
        Invariants.require(
                Stream.of(world.a, world.b)
                        .anyMatch(host -> host.is(Role.PRIMARY) && host.guestOpen && !host.drive.hangs()),
                "a node serves while a drive is faulty");
    }

    /// Lets the secondary lose an acknowledged write, and runs until its drive has that write.
    private void loseWriteUnseen() {
        PairHost secondary = world.b;
        while (Arrays.equals(secondary.disk, secondary.synced) || !world.a.writes.isEmpty()) {
            scheduler.workload.issueWrite(world.a);
            scheduler.runWithoutFaults();
        }
        int[] acknowledged = secondary.disk.clone();
        // The primary may stall until the secondary has timed out, and has begun its claim if there is an arbiter.
        boolean stalls = world.chance(50);
        while (stalls && secondary.up().isConnected()) {
            world.advanceClock(TICK_MILLIS);
            runtime.step(secondary, new Event.Clock());
        }
        new FaultInjector(world).failOwnFlush(secondary);
        for (int tick = 0; !Arrays.equals(secondary.contents(), acknowledged); tick++) {
            Invariants.require(tick < TICKS_MAX, "a lost write is copied again");
            scheduler.heartbeat(world.a, secondary);
            Invariants.require(
                    secondary.up().state() != State.RUNNING, "a secondary that lacks a write is not running");
            tick();
        }
    }

    private void loseArbiterReplies() {
        world.arbiter.losesReplies = true;
        if (world.chance(50)) {
            scheduler.operator.command(world.a, new Order.Switchover(Optional.empty()));
            tick();
        } else {
            // The primary is paused for longer than the heartbeat time-out, and does not notice.
            for (int tick = 0; tick < TICKS_MAX / 20; tick++) {
                world.advanceClock(TICK_MILLIS);
                runtime.step(world.b, new Event.Clock());
                runtime.finishOne(world.b);
            }
        }
        world.arbiter.losesReplies = false;
    }

    void startPair() {
        world.faultFree = true;
        scheduler.startPair();
        while (!scheduler.bothAre(State.RUNNING)) {
            tick();
        }
        world.faultFree = false;
        world.unattended = true;
    }

    private void move() {
        scheduler.randomMove();
        PairHost host = world.chance(50) ? world.a : world.b;
        if (world.chance(5)) {
            restartIfDown(host);
        } else if (world.random.nextInt(200) == 0 && host.is(Role.PRIMARY)) {
            scheduler.operator.command(
                    host,
                    world.chance(60)
                            ? new Order.Switchover(Optional.empty())
                            : world.chance(50) ? new Order.Resize("", 0) : new Order.Quit(0));
        }
        world.invariants.check();
    }

    void recover() {
        world.trace(() -> "the faults end");
        world.faultFree = true;
        world.link.up = true;
        world.a.drive.become(Condition.WORKING);
        world.b.drive.become(Condition.WORKING);
        for (int tick = 0, inSync = 0; inSync < 10; tick++) {
            Invariants.require(tick < TICKS_MAX, "the pair is in sync again once faults end");
            if ((tick == TICKS_MAX / 2 || tick == TICKS_MAX * 3 / 4) && world.hadDiskFailure) {
                promoteByAdvice(tick > TICKS_MAX / 2);
            }
            tick();
            boolean running = world.a.isUp() && world.b.isUp() && scheduler.bothAre(State.RUNNING);
            boolean guarded = world.supervisor(world.a).isProtected()
                    || world.supervisor(world.b).isProtected();
            inSync = running && (guarded || !world.supervised) ? inSync + 1 : 0;
        }
        Invariants.require(
                Arrays.equals(world.a.contents(), world.b.contents()), "the disks of a running pair are equal");
        Invariants.require(
                world.arbiter.wouldGrant(world.a) && world.arbiter.wouldGrant(world.b),
                "either node of a running pair can continue without the other");
    }

    /// Does what an operator must do when the primary's disk failed and the secondary had a fault too.
    ///
    /// @param force whether to add `--force`, as the arbiter's refusal of a first attempt recommends
    private void promoteByAdvice(boolean force) {
        if (!world.a.is(Role.SECONDARY) || !world.b.is(Role.SECONDARY)) {
            return;
        }
        Stream.of(world.a, world.b)
                .filter(host -> host.up().advice().flatMap(Advice::order).isPresent())
                .max(Comparator.comparingLong((PairHost host) -> host.up().epoch())
                        .thenComparing(host -> host.up().state() != State.STALE))
                .ifPresent(host -> {
                    Advice advice = host.up().advice().orElseThrow();
                    if (force && advice.order().orElseThrow() instanceof Order.Failover failover) {
                        world.forced = true;
                        advice = new Advice(advice.text(), Optional.of(new Order.Failover(failover.to(), true)), true);
                    }
                    scheduler.operator.applyAdvice(host, advice);
                });
    }

    void tick() {
        world.advanceClock(TICK_MILLIS);
        for (PairHost host : List.of(world.a, world.b)) {
            restartIfDown(host);
            if (world.sent.isEmpty()
                    && host.writes.stream().anyMatch(write -> write.remote == PairHost.Write.Remote.PENDING)) {
                world.failWrites(host);
                runtime.step(host, new Event.RemoteFailed(Optional.empty(), "no answer in time"));
            }
            scheduler.heartbeat(host, world.peer(host));
            world.arbiter.readGrant(host);
            host.drive.checkTimeout();
            if (host.isUp()) {
                runtime.step(host, new Event.Clock());
            }
        }
        scheduler.runWithoutFaults();
        for (int move = 0; move < SUPERVISOR_MOVES_PER_TICK && world.supervised; move++) {
            world.supervisor(world.a).progress();
            world.supervisor(world.b).progress();
        }
    }

    private void restartIfDown(PairHost host) {
        if (!host.isUp()) {
            scheduler.operator.start(host, host.asPrimary ? Role.PRIMARY : Role.SECONDARY, SyncMode.UNSPECIFIED, false);
        } else if (host.up().state() == State.FAILED || host.drive.needsRestart()) {
            world.crash(host, false);
        }
    }
}
