package dev.lockstep.colo.machine;

import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.SimulatedDrive.Condition;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Supplier;

/// Chooses the moves of a history with members: requests, commands, faults, deliveries and clock ticks.
///
/// Each history has only some kinds of faults and commands, so that a rare combination of those is not hidden by the
/// rest.
final class MemberScheduler {
    private enum Disturbance {
        CRASH,
        CRASH_OF_ALL,
        PAUSE,
        LINK,
        ISOLATION,
        ARBITER_OUTAGE,
        ARBITER_DATA_LOSS,
        DISK_ERROR,
        DRIVE,
        DISK_REPLACEMENT,
        TRUNCATION,
        BAD_SECTOR,
        HOST_RESTORE,
        ARBITER_RESTORE,
        REUSED_NAME,
        FAILED_ACTION,
        MEMBERSHIP,
        MINIMUM,
        SWITCHOVER,
        STOP,
        RESIZE,
        FAILOVER
    }

    private static final List<Integer> MILLIS = List.of(50, 200, 200, 200, 300, 400, 700, 1500);

    private final MemberWorld world;
    private final FaultInjector faults;
    private final List<Disturbance> disturbances = new ArrayList<>();

    /// What restores each host, and the arbiter under the name "", from its snapshot.
    private final Map<String, Runnable> snapshots = new HashMap<>();

    /// The disturbances in 1000 moves.
    private final int intensity;

    /// How many blocks the clients write to. The others lose their marks.
    private final int hotBlocks;

    private final boolean takesSnapshots;

    MemberScheduler(MemberWorld world) {
        this.world = world;
        faults = new FaultInjector(world);
        for (Disturbance disturbance : Disturbance.values()) {
            if (disturbance == Disturbance.CRASH
                    || world.chance(
                            disturbance == Disturbance.HOST_RESTORE || disturbance == Disturbance.ARBITER_RESTORE
                                    ? 15
                                    : 40)) {
                disturbances.add(disturbance);
            }
        }
        if (world.corruption.enabled) {
            // These change an image below its checksums, or are a part of the corruption.
            disturbances.removeAll(List.of(Disturbance.TRUNCATION, Disturbance.HOST_RESTORE, Disturbance.BAD_SECTOR));
        }
        intensity = world.any(List.of(10, 20, 40));
        hotBlocks = 1 + world.random.nextInt(Host.BLOCKS);
        takesSnapshots = world.chance(40) && !world.corruption.enabled;
    }

    /// Runs a volume that is in sync through random moves, and then until it is in sync again.
    void run(int moves) {
        world.clearMarks();
        world.faultFree = false;
        for (int move = 0; move < moves; move++) {
            move();
            world.invariants.check();
        }
        if (world.chance(50) && isConverted()) {
            world.recoverWithout(world.chance(50) ? anyPrimary() : world.any(world.hosts));
        }
        world.recover();
    }

    private void move() {
        int roll = world.random.nextInt(1000);
        MemberHost host = world.any(world.hosts);
        if (roll < 250) {
            world.network.deliver();
        } else if (roll < 480) {
            finishAction();
        } else if (roll < 600) {
            world.workload.advance(anyPrimary());
        } else if (roll < 700) {
            world.workload.transfer();
        } else if (roll < 750) {
            world.workload.write(
                    anyPrimary(),
                    world.random.nextInt(world.chance(90) ? hotBlocks : Host.BLOCKS),
                    /* durable= */ roll < 715);
        } else if (roll < 765) {
            world.workload.flush(anyPrimary());
        } else if (roll < 785) {
            world.workload.read(anyPrimary(), world.random.nextInt(Host.BLOCKS));
        } else if (roll < 800) {
            world.settle();
        } else if (roll < 850) {
            world.passTime(world.any(MILLIS));
        } else if (roll < 855) {
            world.passTime(Timing.SWEEP_NANOS / World.MILLI);
        } else if (roll < 880) {
            runWithoutCrashes();
        } else if (roll < 940) {
            repair(host);
        } else if (roll < 943) {
            acquire();
        } else if (roll < 948 && !isConverted()) {
            world.command(anyPrimary(), new Order.AddMember(world.hosts.getLast().member));
        } else if (roll >= 948 && roll < 960 && takesSnapshots) {
            useSnapshots();
        } else if (roll >= 948 && roll < 958 && world.corruption.enabled) {
            (world.chance(40) ? anyPrimary() : host)
                    .checked.damage(world.random.nextInt(Host.BLOCKS), world.chance(75));
        } else if (roll >= 958 && roll < 960 && world.corruption.enabled) {
            world.corruption.scrub(host, world.random.nextInt(Host.BLOCKS));
        } else if (roll >= 1000 - intensity) {
            disturb(world.chance(40) ? anyPrimary() : host);
        }
    }

    /// Most of the protocol is reached only between the faults.
    private void runWithoutCrashes() {
        world.faultFree = true;
        for (int tick = world.random.nextInt(5); tick > 0; tick--) {
            world.passTime(MemberWorld.TICK_MILLIS);
            world.settle();
        }
        world.faultFree = false;
    }

    private void finishAction() {
        List<MemberHost> busy =
                world.hosts.stream().filter(host -> !host.pending.isEmpty()).toList();
        if (!busy.isEmpty()) {
            world.runtime.finishOne(world.any(busy));
        }
    }

    /// Returns a host that is a primary, if there is one.
    private MemberHost anyPrimary() {
        List<MemberHost> primaries =
                world.hosts.stream().filter(host -> host.is(Role.PRIMARY)).toList();
        return world.any(primaries.isEmpty() ? world.hosts : primaries);
    }

    private void repair(MemberHost host) {
        host.keptDown = false;
        world.supervise(host);
        if (world.chance(50)) {
            host.paused = false;
            host.drive.become(Condition.WORKING);
            world.arbiter.unreachableFrom.remove(host);
        }
        for (Network.Link link : world.network.links) {
            link.up |= world.chance(10);
        }
    }

    /// Whether the first two hosts have stored a membership record. A pair needs an operator after some faults.
    private boolean isConverted() {
        boolean converted = world.hosts.stream()
                .limit(2)
                .allMatch(host -> host.configuration.self().isPresent()
                        || host.enrolment.flatMap(Enrolment::membership).isPresent());
        if (converted && world.hosts.getFirst().configuration.self().isEmpty()) {
            world.reach(MemberProbe.PAIR_CONVERTED);
        }
        return converted;
    }

    private void disturb(MemberHost host) {
        Disturbance disturbance = world.any(disturbances);
        switch (disturbance) {
            case CRASH -> crash(host);
            case CRASH_OF_ALL ->
                world.hosts.stream().filter(_ -> world.chance(80)).forEach(this::crash);
            case PAUSE -> {
                world.trace(() -> host.name + " is paused");
                host.paused = host.isUp();
            }
            case LINK -> faults.toggleLink(world.any(world.network.links));
            case ISOLATION -> faults.isolate(host);
            case ARBITER_OUTAGE -> {
                world.arbiter.unreachableFrom.addAll(world.chance(50) ? world.hosts : List.of(host));
                world.trace(() -> "the arbiter is unreachable from " + world.arbiter.unreachableFrom);
            }
            case SWITCHOVER -> world.command(anyPrimary(), new Order.Switchover(anyNameOrNone()));
            case STOP -> world.stop(host, world.random.nextLong(5_000));
            case RESIZE -> {
                MemberHost primary = anyPrimary();
                world.command(primary, new Order.Resize("", primary.size + 1));
            }
            default -> {
                if (isConverted()) {
                    disturbMembers(disturbance, host);
                }
            }
        }
    }

    private void useSnapshots() {
        List<Nonce> ready = world.snapshots.ready;
        MemberHost primary = anyPrimary();
        if (ready.isEmpty() || world.chance(55)) {
            world.snapshots.take(primary);
        } else if (world.chance(30)) {
            world.snapshots.delete(world.any(ready));
        } else if (primary.isUp() && primary.up().hasMembers()) {
            world.command(primary, new Order.Revert(Optional.of(world.any(ready))));
        }
    }

    private void acquire() {
        List<Ownership> owners = world.invariants.owners;
        Ownership held = owners.isEmpty() || world.chance(50) ? new Ownership(0, world.nonce()) : world.any(owners);
        world.command(anyPrimary(), new Order.Acquire(held.group(), held.term()));
    }

    private Optional<String> anyNameOrNone() {
        return Optional.of(world.any(world.hosts).name).filter(_ -> world.chance(70));
    }

    private void crash(MemberHost host) {
        if (world.chance(30)) {
            faults.isolate(host);
        }
        faults.crash(host);
    }

    /// Whether a successor of a host's record is stored only outside that record's in-sync set. Without the arbiter's
    /// record, the members of that set cannot know of it, as after a restore.
    private boolean hasUnknownSuccessor(MemberHost host) {
        return storedRecord(host)
                .filter(own -> world.hosts.stream()
                        .map(MemberScheduler::storedRecord)
                        .flatMap(Optional::stream)
                        .anyMatch(it -> it.version() > own.version()))
                .filter(own -> own.inSync().stream()
                        .allMatch(name -> storedRecord(world.host(name))
                                .filter(it -> it.version() <= own.version())
                                .isPresent()))
                .isPresent();
    }

    private static Optional<Membership> storedRecord(MemberHost host) {
        return host.enrolment.flatMap(Enrolment::membership);
    }

    private void disturbMembers(Disturbance disturbance, MemberHost host) {
        switch (disturbance) {
            case ARBITER_DATA_LOSS -> {
                if (!world.invariants.minimumOverridden) {
                    world.arbiter.loseData();
                    if (world.hosts.stream().anyMatch(this::hasUnknownSuccessor)) {
                        world.invariants.restores();
                    }
                }
            }
            case DISK_ERROR -> {
                if (host.runs()) {
                    faults.failDisk(host);
                }
            }
            case DRIVE -> faults.breakDrive(host);
            case DISK_REPLACEMENT -> replaceDisk(host);
            case REUSED_NAME -> joinFromDeletedVolume(host);
            case TRUNCATION -> truncate(host);
            case BAD_SECTOR -> host.badSectors.set(world.random.nextInt(Host.BLOCKS));
            case HOST_RESTORE ->
                restoreOrSnapshot(host.name, () -> {
                    Runnable restore = host.snapshot();
                    return () -> {
                        world.hosts.stream()
                                .filter(it -> it.equals(host) || world.chance(60))
                                .forEach(this::crash);
                        restore.run();
                    };
                });
            case ARBITER_RESTORE ->
                restoreOrSnapshot("", () -> {
                    Optional<Membership> backup = world.arbiter.stored();
                    return () -> world.arbiter.restore(backup);
                });
            case FAILED_ACTION -> {
                if (host.runs()) {
                    faults.failOperation(host);
                }
            }
            case MEMBERSHIP ->
                world.command(
                        anyPrimary(),
                        world.chance(15)
                                ? new Order.SetAddresses(List.of(new Member(
                                        host.name, host.name + ":3", host.name + ":" + world.random.nextInt(4, 8))))
                                : world.members().contains(host) && world.chance(60)
                                        ? new Order.RemoveMember(host.name, world.chance(30))
                                        : new Order.AddMember(world.any(world.hosts).member));
            case MINIMUM -> changeMinimum();
            case FAILOVER -> {
                if (host.stored.isPresent()) {
                    world.command(host, new Order.Failover(FailoverTo.LATEST, false));
                }
            }
            default -> throw new IllegalArgumentException(disturbance.name());
        }
    }

    /// Delivers the join of a primary that has not learnt of the deletion of an earlier volume with the same name and
    /// hosts.
    private void joinFromDeletedVolume(MemberHost host) {
        if (!host.runs()) {
            return;
        }
        String primary =
                world.hosts.stream().filter(it -> !it.equals(host)).findFirst().orElseThrow().name;
        Membership record = Membership.first(
                primary, world.hosts.stream().map(it -> it.member).toList(), 0);
        Message.Join join = new Message.Join(
                world.nonce(),
                host.up().incarnation,
                Optional.empty(),
                SyncMode.FULL,
                false,
                Identity.first(world.nonce()).at(host.up().epoch() + 1),
                Optional.of(new Message.Admission(record, host.name, 0, false, false)),
                Optional.empty());
        if (world.mutation
                .identity(new VolumeIdentity("id", world.invariants::isOwnHistory, false))
                .admits(join)) {
            world.post(host, new Event.PeerRequest(world.id(), join));
        }
    }

    private void truncate(MemberHost host) {
        if (host.stored.isEmpty()) {
            return;
        }
        if (host.paused || world.chance(50)) {
            crash(host);
        }
        host.truncate();
        host.step(new Event.DiskDamaged("truncated"));
    }

    /// Takes a snapshot, or restores the one that was taken last.
    private void restoreOrSnapshot(String name, Supplier<Runnable> snapshot) {
        Runnable restore = snapshots.remove(name);
        if (restore == null) {
            snapshots.put(name, snapshot.get());
        } else {
            restore.run();
            world.invariants.restores();
        }
    }

    /// The state file is lost too only while another member has one, and the arbiter has lost nothing.
    private void replaceDisk(MemberHost host) {
        faults.crash(host);
        boolean withStateFile = world.chance(50)
                && !disturbances.contains(Disturbance.ARBITER_DATA_LOSS)
                && world.members().stream().anyMatch(it -> !it.equals(host) && it.enrolment.isPresent());
        host.replaceDisk(withStateFile);
        if (withStateFile) {
            world.configureAsMember(host);
        }
    }

    /// An operator who lets a primary continue below the minimum confirms that the other members are gone. The arbiter
    /// makes that harmless, unless it has lost its data.
    private void changeMinimum() {
        if (world.chance(20) && !disturbances.contains(Disturbance.ARBITER_DATA_LOSS)) {
            world.invariants.minimumOverridden = true;
            world.command(anyPrimary(), new Order.GoAlone());
        } else {
            world.command(anyPrimary(), new Order.SetMinReplicas(world.random.nextInt(Membership.ALL, 4)));
        }
    }
}
