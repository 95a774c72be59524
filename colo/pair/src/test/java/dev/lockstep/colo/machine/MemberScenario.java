package dev.lockstep.colo.machine;

import static dev.lockstep.colo.machine.Invariants.require;

import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collections;
import java.util.List;
import java.util.Optional;

/// Sequences of faults that random histories rarely reach. The seed chooses the details of each.
enum MemberScenario {
    /// A host returns from a snapshot while the members that have the later writes start too.
    HOST_IS_RESTORED_BESIDE_A_NEWER_ONE {
        @Override
        void run(MemberWorld world) {
            world.found(world.any(List.of(2, 3, 3, 5)), 0);
            MemberHost victim = world.any(world.members());
            List<MemberHost> others =
                    world.members().stream().filter(it -> !it.equals(victim)).toList();
            if (others.size() > 1 && world.chance(60)) {
                MemberFault.KILL.inject(world, others.getLast());
            }
            writeAndFlush(world, 0);
            Runnable restore = snapshot(world, victim);
            // The shortest pause leaves only the images' modification times as a sign.
            world.runFor(world.any(List.of(200, 6_000, 40_000)));
            writeAndFlush(world, 1);
            world.hosts.forEach(it -> world.crash(it, /* power= */ true));
            restore.run();
            world.awaitWrite(0, RECOVERY_MILLIS, MemberInvariants.SERVES);
            world.recover();
            require(!world.invariants.forced, "no operator is needed");
        }
    },

    /// A host returns from a snapshot and serves, before the member that has the later writes starts.
    HOST_IS_RESTORED_BEFORE_A_NEWER_ONE_RETURNS {
        @Override
        void run(MemberWorld world) {
            world.found(2, 0);
            MemberHost victim = world.any(world.members());
            Runnable restore = snapshot(world, victim);
            world.runFor(6_000);
            writeAndFlush(world, 1);
            world.runFor(6_000);
            world.members().forEach(it -> MemberFault.KILL.inject(world, it));
            restore.run();
            divergeOn(world, victim);
        }
    },

    /// The arbiter returns to a record in which an outdated member is in sync, and that member starts first.
    ARBITER_IS_RESTORED {
        @Override
        void run(MemberWorld world) {
            world.found(2, 0);
            Optional<Membership> backup = world.arbiter.stored();
            MemberHost outdated = world.any(world.members());
            writeAndFlush(world, 0);
            MemberFault.KILL.inject(world, outdated);
            writeAndFlush(world, 1);
            world.members().forEach(it -> MemberFault.KILL.inject(world, it));
            world.arbiter.restore(backup);
            divergeOn(world, outdated);
        }
    },

    /// All hosts lose power, and the repair of one file system changes a block without changing the image's size.
    IMAGE_IS_CHANGED_AFTER_A_CRASH {
        @Override
        void run(MemberWorld world) {
            int members = world.any(List.of(2, 3, 5));
            world.found(members, 0);
            writeAndFlush(world, 1);
            // Only a change that comes too late for a client's write is found outside the marks, or among two members.
            boolean late = members == 2 || world.chance(50);
            if (late) {
                world.clearMarks();
            }
            world.hosts.forEach(it -> world.crash(it, /* power= */ true));
            world.advanceClock(late ? 30_000 : 1_000);
            world.any(world.members()).write(1, 0);
            world.awaitWrite(0, RECOVERY_MILLIS, MemberInvariants.SERVES);
            world.recover();
        }
    },

    /// All hosts lose power, and the new primary is lost while it compares the disks.
    PRIMARY_IS_LOST_AFTER_ALL_RESTART {
        @Override
        void run(MemberWorld world) {
            world.found(world.any(List.of(2, 3, 5)), 0);
            writeAndFlush(world, 0);
            world.awaitWrite(1, 0, MemberInvariants.SERVES);
            world.hosts.forEach(it -> world.crash(it, /* power= */ true));
            world.workload.resyncs = false;
            world.runUntil(() -> world.primary().isPresent(), RECOVERY_MILLIS, "a primary is elected");
            world.runFor(world.random.nextLong(TestSettings.IO_TIMEOUT_NANOS / World.MILLI / 2));
            MemberFault.POWER_CUT.inject(world, world.primary().orElseThrow());
            world.workload.resyncs = true;
            world.awaitWrite(0, RECOVERY_MILLIS, MemberInvariants.SERVES);
            world.recover();
        }
    },

    /// Two members lose an unflushed write with their power, and the third, which still has it, falls silent.
    CRASHED_MEMBERS_SERVE_WITHOUT_A_SILENT_ONE {
        @Override
        void run(MemberWorld world) {
            world.found(3, 0);
            writeAndFlush(world, 1);
            world.awaitWrite(1, 0, MemberInvariants.SERVES);
            MemberHost silent = world.any(world.members());
            MemberFault.PAUSE.inject(world, silent);
            List<MemberHost> crashed =
                    world.members().stream().filter(it -> !it.equals(silent)).toList();
            for (MemberHost host : crashed) {
                host.revert(1);
                world.crash(host, /* power= */ true);
            }
            world.runFor(Timing.REJOIN_NANOS / World.MILLI);
            require(crashed.stream().noneMatch(it -> it.is(Role.PRIMARY)), "crashed members wait for a silent one");
            world.awaitWrite(0, RECOVERY_MILLIS, MemberInvariants.SERVES);
            require(world.reached.contains(MemberProbe.LOST_WRITE_MARKED), Clients.LOSS_IS_MARKED);
            world.recover();
        }
    },

    /// Crashed members elect a primary, and the silent one that still has an unflushed write replaces it. Before its
    /// resyncs have sent that write, it is lost or cannot read the block.
    SILENT_MEMBER_REPLACES_A_CRASHED_PRIMARY {
        @Override
        void run(MemberWorld world) {
            world.found(world.any(List.of(2, 3, 3)), 0);
            writeAndFlush(world, 1);
            world.awaitWrite(1, 0, MemberInvariants.SERVES);
            MemberHost silent = world.any(
                    world.members().stream().filter(it -> !it.is(Role.PRIMARY)).toList());
            MemberFault.PAUSE.inject(world, silent);
            List<MemberHost> crashed =
                    world.members().stream().filter(it -> !it.equals(silent)).toList();
            for (MemberHost host : crashed) {
                host.revert(1);
                world.crash(host, /* power= */ true);
            }
            world.runUntil(() -> world.primary().isPresent(), RECOVERY_MILLIS, "a primary is elected");
            world.arbiter.unreachableFrom.addAll(crashed);
            world.runFor(2_000);
            new FaultInjector(world).isolate(world.primary().orElseThrow());
            silent.paused = false;
            world.workload.resyncs = false;
            world.runUntil(() -> silent.is(Role.PRIMARY), RECOVERY_MILLIS, "the silent member is elected");
            world.arbiter.unreachableFrom.clear();
            world.network.links.forEach(link -> link.up = true);
            world.runFor(world.any(List.of(0, 2_000, 8_000)));
            if (world.chance(50)) {
                MemberFault.KILL.inject(world, silent);
            } else {
                silent.badSectors.set(1);
            }
            world.workload.resyncs = true;
            world.runFor(2_000);
            world.recoverWithout(silent);
            world.recover();
        }
    },

    /// A member gets other addresses while it is stopped, and the primary may be lost during that change.
    MEMBER_IS_RENUMBERED {
        @Override
        void run(MemberWorld world) {
            world.found(world.any(List.of(3, 5)), 0);
            writeAndFlush(world, 1);
            world.clearMarks();
            MemberHost moving = world.any(world.members());
            MemberFault.STOP.inject(world, moving);
            world.runUntil(() -> !moving.isUp(), RECOVERY_MILLIS, "the member stops");
            writeAndFlush(world, 0);
            world.invariants.compared.clear();
            Member renumbered = new Member(moving.name, "new:1", "new:2");
            Order change = new Order.SetAddresses(List.of(renumbered));
            MemberHost primary = world.primary().orElseThrow();
            world.command(primary, change);
            boolean crashes = world.chance(50);
            if (crashes) {
                world.crash(primary, /* power= */ false);
            }
            moving.keptDown = false;
            world.runUntil(world::isInSync, RECOVERY_MILLIS, "the members are in sync again");
            world.command(world.primary().orElseThrow(), change);
            world.runUntil(
                    () -> world.arbiter.stored().orElseThrow().members().contains(renumbered),
                    RECOVERY_MILLIS,
                    "the record has the addresses");
            require(
                    crashes || world.invariants.compared.values().stream().noneMatch(it -> it.get(1)),
                    "only missed writes are copied");
            world.recover();
        }
    },

    /// All hosts lose power directly after a revert, before a client has flushed.
    POWER_FAILS_AFTER_A_REVERT {
        @Override
        void run(MemberWorld world) {
            world.found(world.any(List.of(2, 3)), 0);
            writeAndFlush(world, 1);
            MemberHost primary = world.primary().orElseThrow();
            for (int attempt = 0; attempt < 100 && world.snapshots.ready.isEmpty(); attempt++) {
                world.snapshots.take(primary);
                world.runFor(2_000);
            }
            writeAndFlush(world, 1);
            world.command(primary, new Order.Revert(Optional.of(world.snapshots.ready.getFirst())));
            world.settle();
            world.hosts.forEach(it -> world.crash(it, /* power= */ true));
            world.recover();
        }
    },

    /// All hosts are stopped at about the same time.
    ALL_STOP_CLEANLY {
        @Override
        void run(MemberWorld world) {
            world.found(world.any(List.of(2, 3, 5)), 0);
            world.invariants.keepsEveryWrite = true;
            world.awaitWrite(0, 0, MemberInvariants.SERVES);
            List<MemberHost> members = new ArrayList<>(world.members());
            Collections.shuffle(members, world.random);
            boolean together = world.chance(50);
            for (MemberHost member : members) {
                member.keptDown = true;
                world.stop(member, 5_000);
                if (!together) {
                    world.settle();
                }
            }
            world.runUntil(() -> members.stream().noneMatch(Host::isUp), RECOVERY_MILLIS, "every member stops");
            members.forEach(it -> world.crash(it, /* power= */ true));
            world.invariants.compared.clear();
            members.forEach(it -> it.keptDown = false);
            world.runUntil(world::isInSync, RECOVERY_MILLIS, "the members are in sync again");
            require(
                    world.invariants.compared.values().stream().allMatch(BitSet::isEmpty),
                    "nothing is compared after a clean restart");
            world.recover();
        }
    },

    /// The volume changes its owner while a member is away, and the secondary starts first after a crash.
    FORMER_OWNER_RETURNS {
        @Override
        void run(MemberWorld world) {
            world.found(3, 0);
            MemberFault.KILL.inject(world, world.host("C"));
            world.awaitWrite(0, RECOVERY_MILLIS, MemberInvariants.SERVES);
            for (int owner = 0; owner < 2; owner++) {
                world.command(world.host("A"), new Order.Acquire(world.nonce(), 0));
                world.settle();
            }
            Ownership former = world.invariants.owners.getFirst();
            MemberFault.KILL.inject(world, world.host("A"));
            MemberFault.REBOOT.inject(world, world.host("B"));
            world.host("C").keptDown = false;
            world.awaitWrite(0, RECOVERY_MILLIS, MemberInvariants.SERVES);
            world.command(world.host("B"), new Order.Acquire(former.group(), former.term()));
            world.recover();
        }
    };

    private static final long RECOVERY_MILLIS = 20_000;

    abstract void run(MemberWorld world);

    private static void writeAndFlush(MemberWorld world, int block) {
        world.awaitWrite(block, RECOVERY_MILLIS, MemberInvariants.SERVES);
        world.hosts.forEach(world.workload::flush);
        world.settle();
    }

    /// Takes a snapshot of a host while it runs, or during a clean stop.
    private static Runnable snapshot(MemberWorld world, MemberHost host) {
        if (world.chance(50)) {
            return host.snapshot();
        }
        host.keptDown = true;
        world.stop(host, 0);
        world.runUntil(() -> !host.isUp(), RECOVERY_MILLIS, "the member stops");
        Runnable restore = host.snapshot();
        host.keptDown = false;
        world.runFor(8_000);
        return restore;
    }

    /// Lets a member that lacks a flushed write serve alone, through further restarts, and then starts the other.
    private static void divergeOn(MemberWorld world, MemberHost older) {
        world.invariants.restored = true;
        world.invariants.stampsAreStored = true;
        older.keptDown = false;
        for (int restart = world.random.nextInt(3); restart >= 0; restart--) {
            world.crash(older, /* power= */ true);
            writeAndFlush(world, 0);
        }
        world.recover();
        require(world.invariants.forced, "an operator decides");
    }
}
