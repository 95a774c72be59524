package dev.lockstep.colo.machine;

import static dev.lockstep.colo.machine.Invariants.require;

import dev.lockstep.colo.machine.core.NodeState;
import java.util.Arrays;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The simulation of a volume with members. It has one more host than members, which an operator may add.
///
/// A service manager restarts the processes. Messages are delivered in any order.
final class MemberWorld extends World<MemberHost> {
    static final long TICK_MILLIS = Timing.TICK_NANOS / MILLI;

    /// How long the volume may take to recover when the faults have ended.
    private static final long RECOVERY_MILLIS = 40_000;

    /// How long the journals may then take to converge. An abandoned attempt expires, and copies pause for up to 16 s.
    private static final long SNAPSHOT_MILLIS = 100_000;

    /// How long an operator waits for the members to decide by themselves.
    private static final long ADVICE_MILLIS = 12_000;

    /// The interval at which a node reads the membership record.
    private static final long POLL_NANOS = 1_000 * MILLI;

    /// The most steps that may follow each other without time passing.
    private static final int STEPS_MAX = 2_000;

    private static final int SWEEPS_MAX = 8;

    final MemberRuntime runtime = new MemberRuntime(this);
    final MemberWorkload workload = new MemberWorkload(this);
    final MemberInvariants invariants = new MemberInvariants(this);
    final SimulatedSnapshots snapshots = new SimulatedSnapshots(this);
    final SimulatedReverts reverts = new SimulatedReverts(this);
    final SimulatedCorruption corruption = new SimulatedCorruption(this);
    final Set<MemberProbe> reached = EnumSet.noneOf(MemberProbe.class);

    /// The heartbeat time-out of the processes that start from now on.
    long heartbeatTimeoutNanos = Timing.HEARTBEAT_TIMEOUT_NANOS;

    /// Whether each process starts with a heartbeat time-out of its own.
    boolean variesTimeouts;

    /// When the faults ended, or an operator last followed the advice.
    private long advisedNanos;

    MemberWorld(long seed, Mutation mutation, @Nullable Consumer<String> trace) {
        super(seed, mutation, new EnumMap<>(Probe.class), trace);
        network.ordered = false;
        network.dropsSilently = true;
        faultFree = true;
    }

    void reach(MemberProbe probe) {
        reached.add(probe);
    }

    /// Returns the heartbeat time-out of a process that starts.
    long nextHeartbeatTimeoutNanos() {
        return heartbeatTimeoutNanos * (variesTimeouts ? any(List.of(1, 1, 2, 8)) : 1);
    }

    MemberHost host(String name) {
        return hosts.get(name.charAt(0) - 'A');
    }

    private void addHosts(int count) {
        for (int index = 0; index < count; index++) {
            hosts.add(new MemberHost(this, Character.toString('A' + index)));
        }
        hosts.forEach(this::configureAsMember);
    }

    /// Configures a host with its name and with every host as a member. The record overrides that list.
    void configureAsMember(MemberHost host) {
        configure(host, hosts, 0);
    }

    private static void configure(MemberHost host, List<MemberHost> members, int minReplicas) {
        host.configuration = new MemberSettings(
                Optional.of(host.name), members.stream().map(it -> it.member).toList(), minReplicas);
    }

    /// Founds a volume on host A, and runs it until all members are in sync.
    void found(int members, int minReplicas) {
        addHosts(members + 1);
        List<MemberHost> founders = hosts.subList(0, members);
        founders.forEach(host -> configure(host, founders, minReplicas));
        begin();
    }

    /// Starts a pair on the hosts A and B, and runs it until it is in sync.
    void foundPair() {
        addHosts(3);
        host("A").configuration = new MemberSettings(Optional.empty(), List.of(host("B").member), 0);
        host("B").configuration = new MemberSettings(Optional.empty(), List.of(host("A").member), 0);
        begin();
    }

    private void begin() {
        hosts.getLast().keptDown = true;
        tick();
        command(hosts.getFirst(), new Order.Failover(FailoverTo.LATEST, false));
        runUntil(this::isInSync, RECOVERY_MILLIS, "a new volume gets in sync");
    }

    void command(MemberHost host, Order order) {
        if (host.runs()) {
            long request = id();
            host.orders.put(request, order);
            host.step(new Event.OperatorCommand(request, order));
        }
    }

    /// Asks a process to stop, and lets it wait for up to a time.
    void stop(MemberHost host, long millis) {
        if (host.runs() && !host.markedRegions().isEmpty()) {
            host.step(new Event.Marked());
        }
        command(host, new Order.Quit(nanos() + millis * MILLI));
    }

    /// Returns the primary that was promoted last.
    Optional<MemberHost> primary() {
        return hosts.stream().filter(host -> host.is(Role.PRIMARY)).max(Comparator.comparingInt(host -> host.term));
    }

    /// Advances the clock, and runs the timers of every process.
    void passTime(long millis) {
        advanceClock(millis);
        trace(() -> "--- %d ms".formatted(nanos() / MILLI));
        for (MemberHost host : hosts) {
            for (int index = 0; index < host.sessions.size() && host.runs(); index++) {
                SimulatedSession session = host.sessions.get(index);
                if (host.up().sessions().containsKey(session.id)) {
                    session.tick();
                } else {
                    session.close();
                }
            }
        }
        for (int index = 0, first = random.nextInt(hosts.size()); index < hosts.size(); index++) {
            runTimers(hosts.get((first + index) % hosts.size()));
        }
        network.links.forEach(link -> link.checkTimeout(TestSettings.IO_TIMEOUT_NANOS));
    }

    private void runTimers(MemberHost host) {
        if (!host.runs()) {
            return;
        }
        if (nanos() - host.polledNanos >= POLL_NANOS || chance(5)) {
            host.polledNanos = nanos();
            arbiter.read(host);
            snapshots.poll(host);
        }
        if (host.is(Role.PRIMARY)
                && host.up().hasMembers()
                && chance(20)
                && !host.markedRegions().isEmpty()) {
            post(host, new Event.Marked());
        }
        if (corruption.enabled && chance(10)) {
            corruption.maintain(host);
        }
        host.drive.checkTimeout();
        if (host.runs() && nanos() - host.up().nextClockNanos() >= 0) {
            host.step(new Event.Clock());
        }
    }

    /// Starts a process that is down, and stops one that cannot continue without a restart.
    void supervise(MemberHost host) {
        if (!host.isUp() && !host.keptDown && !host.drive.hangs()) {
            runtime.start(host);
        } else if (host.runs()
                && (host.up().state() == State.FAILED
                        || host.drive.needsRestart()
                        || (host.truncated && host.is(Role.PRIMARY) && chance(20)))) {
            crash(host, false);
        }
    }

    /// Takes every step that is possible without time passing.
    void settle() {
        boolean advanced = true;
        for (int step = 0; advanced; step++) {
            require(step < STEPS_MAX, "no exchange repeats without a pause");
            advanced = network.deliverOldest();
            for (MemberHost host : hosts) {
                advanced |= runtime.finishOldest(host);
            }
            advanced |= workload.advanceAll();
            invariants.check();
        }
    }

    /// Runs for one heartbeat interval, in which the disks and the network are fast.
    void tick() {
        hosts.forEach(this::supervise);
        passTime(TICK_MILLIS);
        settle();
    }

    void runFor(long millis) {
        for (long passed = 0; passed < millis; passed += TICK_MILLIS) {
            tick();
        }
    }

    void runUntil(BooleanSupplier condition, long millis, String rule) {
        for (long passed = 0; !condition.getAsBoolean(); passed += TICK_MILLIS) {
            require(passed + TICK_MILLIS <= millis, rule);
            tick();
        }
    }

    /// Runs until a new write to a block has been acknowledged.
    void awaitWrite(int block, long millis, String rule) {
        long since = id();
        runUntil(() -> hasWritten(block, since), millis, rule);
    }

    /// Writes to every primary, and returns whether a write that was issued after a time has been acknowledged.
    private boolean hasWritten(int block, long since) {
        hosts.forEach(host -> workload.write(host, block));
        settle();
        hosts.forEach(host -> workload.read(host, block));
        return invariants.lastIssued > since;
    }

    /// Returns the hosts that the newest record lists, or those of the pair.
    List<MemberHost> members() {
        return arbiter.newest()
                .map(record ->
                        record.members().stream().map(it -> host(it.name())).toList())
                .orElse(hosts.subList(0, hosts.size() - 1));
    }

    /// Whether every member reports that it is in sync, under the record that the arbiter holds.
    boolean isInSync() {
        return primary()
                        .filter(it -> it.up().isIdle()
                                && !it.truncated
                                && it.up().membership().equals(arbiter.stored()))
                        .isPresent()
                && members().stream().allMatch(it -> it.isUp() && it.up().state() == State.RUNNING);
    }

    private void endFaults() {
        advisedNanos = nanos();
        faultFree = true;
        arbiter.unreachableFrom.clear();
        for (Network.Link link : network.links) {
            link.up = true;
            // A call that was dropped would break the connection at some later time.
            link.checkTimeout(-1);
        }
        for (MemberHost host : hosts) {
            host.paused = false;
            host.keptDown = false;
            if (!corruption.enabled) {
                host.badSectors.clear();
            }
            host.drive.become(SimulatedDrive.Condition.WORKING);
        }
    }

    /// Ends all faults except the loss of one host. The volume must serve if the others suffice.
    void recoverWithout(MemberHost lost) {
        trace(() -> "the faults end, except the loss of " + lost);
        endFaults();
        MemberFault.POWER_CUT.inject(this, lost);
        for (int round = 0; round < 2; round++) {
            tick();
            long since = id();
            runUntil(() -> !canServeWithout(lost) || hasWritten(0, since), RECOVERY_MILLIS, MemberInvariants.SERVES);
        }
    }

    private boolean canServeWithout(MemberHost lost) {
        return !arbiter.hasLostData
                && !invariants.restored
                && arbiter.stored()
                        .filter(record -> !reverts.isStuck(
                                record,
                                members().stream()
                                        .filter(it -> !it.equals(lost))
                                        .toList()))
                        .filter(record -> members().stream()
                                        .filter(it -> !it.equals(lost))
                                        .count()
                                >= record.minimum())
                        .filter(record ->
                                record.inSync().stream().anyMatch(name -> !name.equals(lost.name) && host(name).good))
                        .isPresent();
    }

    /// Ends all faults, and checks that the members converge without an operator, unless every copy is lost.
    void recover() {
        trace(() -> "the faults end");
        endFaults();
        // A removed member may still have its state file.
        if (members().stream().allMatch(it -> it.stored.isEmpty())) {
            runFor(ADVICE_MILLIS);
            require(primary().isEmpty(), "members that have lost all disks and state files do not serve");
            return;
        }
        // A fault that has not been noticed yet takes effect first.
        for (int round = 0; round < 2; round++) {
            runUntil(this::isRecovered, RECOVERY_MILLIS, "the members are in sync again once faults end");
            awaitWrite(0, RECOVERY_MILLIS, "the volume serves again once faults end");
            hosts.forEach(workload::flush);
            tick();
        }
        runUntil(snapshots::isSettled, SNAPSHOT_MILLIS, SimulatedSnapshots.CONVERGES);
        clearMarks();
        MemberHost primary = primary().orElseThrow();
        for (MemberHost member : members()) {
            require(Arrays.equals(primary.contents(), member.contents()), "the drives of all members are equal");
            require(member.size >= primary.size, "every member has been grown");
            NodeState node = member.up();
            trace(() ->
                    "%s reports %s, %s and %s".formatted(member.name, node.error(), node.holdReason(), node.advice()));
            require(
                    !node.hasMembers()
                            || (node.error().isEmpty()
                                    && node.holdReason().isEmpty()
                                    && node.advice().isEmpty()),
                    "a member that is in sync reports no problem");
        }
        require(hosts.stream().allMatch(host -> host.orders.isEmpty()), "every command is answered");
        if (corruption.enabled) {
            corruption.requireRepair();
        }
    }

    private boolean isRecovered() {
        if (invariants.restored) {
            followAdvice();
        }
        if (primary().isEmpty()) {
            // After the arbiter has lost its data, a forced promotion may have stored an older record than a member
            // has. A lost record that no member knows does not count.
            Stream.concat(
                            arbiter.stored().stream(),
                            members().stream().filter(MemberHost::isUp).flatMap(it -> it.up().membership().stream()))
                    .max(Comparator.comparingLong(Membership::version))
                    .ifPresent(this::forceIfEveryCopyIsLost);
        }
        primary()
                .filter(it -> it.orders.isEmpty()
                        && it.up()
                                .membership()
                                .filter(record -> reverts.isStuck(record, members()))
                                .isPresent())
                .ifPresent(it -> command(it, new Order.Revert(Optional.empty())));
        return isInSync()
                && !primary().orElseThrow().up().isReverting()
                && hosts.stream().allMatch(host -> host.pending.isEmpty() && !host.isStopping());
    }

    /// Does what the status advises when the members cannot decide by themselves after a restore.
    private void followAdvice() {
        for (MemberHost host : hosts) {
            if (!host.runs() || !host.up().isIdle() || nanos() - advisedNanos < ADVICE_MILLIS * MILLI) {
                continue;
            }
            if (host.up().members().stream().anyMatch(it -> it.error().equals(Optional.of(MemberStatus.DIVERGED)))) {
                force(host, new Order.Resync(true));
            } else if (primary().isEmpty()
                    && members().contains(host)
                    && host.up().advice().flatMap(Advice::order).isPresent()) {
                force(host, new Order.Failover(FailoverTo.LATEST, true));
            }
        }
    }

    private void force(MemberHost host, Order order) {
        advisedNanos = nanos();
        invariants.forced = true;
        reach(MemberProbe.FORCED_AFTER_A_RESTORE);
        command(host, order);
    }

    private void forceIfEveryCopyIsLost(Membership record) {
        if (record.inSync().stream().noneMatch(name -> host(name).hasCopy())) {
            members().stream()
                    .filter(it -> it.isUp() && it.up().membership().isPresent())
                    .findFirst()
                    .ifPresent(host -> {
                        invariants.forced = true;
                        reach(MemberProbe.FORCED_AFTER_THE_LOSS_OF_EVERY_COPY);
                        command(host, new Order.Failover(FailoverTo.LATEST, true));
                    });
        }
    }

    /// Runs an idle volume from one sweep to the next, until no member has a mark.
    void clearMarks() {
        for (int sweep = 0; arbiter.newest().isPresent() && hasMarks(); sweep++) {
            require(sweep < SWEEPS_MAX, "the marks are cleared while all members are in sync");
            sweep();
        }
    }

    /// Lets the time between two sweeps pass.
    void sweep() {
        primary()
                .filter(it -> it.up().hasMembers() && !it.markedRegions().isEmpty())
                .ifPresent(it -> post(it, new Event.Marked()));
        settle();
        passTime(Timing.SWEEP_NANOS / MILLI);
        settle();
    }

    private boolean hasMarks() {
        return members().stream().anyMatch(host -> !host.markedRegions().isEmpty());
    }
}
