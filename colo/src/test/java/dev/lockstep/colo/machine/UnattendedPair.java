package dev.lockstep.colo.machine;

import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Simulates a pair whose nodes choose their roles automatically and are restarted by a service manager.
record UnattendedPair(World world, SimulatedRuntime runtime, Scheduler scheduler) {
    private static final int TICK_MILLIS = 200;

    private static final int SUPERVISOR_MOVES_PER_TICK = 3;

    /// One minute.
    private static final int TICKS_MAX = 300;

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
            Host host = world.chance(50) ? world.a : world.b;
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

    private void startPair() {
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
        Host host = world.chance(50) ? world.a : world.b;
        if (world.chance(5)) {
            restartIfDown(host);
        } else if (world.random.nextInt(200) == 0 && host.is(Role.PRIMARY)) {
            scheduler.operator.command(
                    host,
                    world.chance(60)
                            ? new Order.Switchover()
                            : world.chance(50) ? new Order.Resize("", 0, true) : new Order.Quit(0));
        }
        world.invariants.check();
    }

    private void recover() {
        world.trace(() -> "the faults end");
        world.faultFree = true;
        world.linkUp = true;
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
        Invariants.require(Arrays.equals(world.a.disk, world.b.disk), "the disks of a running pair are equal");
        Invariants.require(
                world.wouldGrant(world.a) && world.wouldGrant(world.b),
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
                .filter(host -> Advice.of(host.up()).flatMap(Advice::order).isPresent())
                .max(Comparator.comparingLong((Host host) -> host.up().epoch())
                        .thenComparing(host -> host.up().state() != State.STALE))
                .ifPresent(host -> {
                    Advice advice = Advice.of(host.up()).orElseThrow();
                    if (force && advice.order().orElseThrow() instanceof Order.Failover failover) {
                        world.outside.forced = true;
                        advice = new Advice(advice.text(), Optional.of(new Order.Failover(failover.to(), true)), true);
                    }
                    scheduler.operator.applyAdvice(host, advice);
                });
    }

    private void tick() {
        world.advanceClock(TICK_MILLIS);
        for (Host host : List.of(world.a, world.b)) {
            restartIfDown(host);
            if (world.sent.isEmpty()
                    && host.writes.stream().anyMatch(write -> write.remote == Host.Write.Remote.PENDING)) {
                world.failWrites(host);
                runtime.step(host, new Event.RemoteFailed("no answer in time"));
            }
            scheduler.heartbeat(host, world.peer(host));
            world.readGrant(host);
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

    private void restartIfDown(Host host) {
        if (!host.isUp()) {
            scheduler.operator.start(host, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
        } else if (host.up().state() == State.FAILED) {
            world.crash(host, false);
        }
    }
}
