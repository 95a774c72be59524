package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Host.Write;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Generates the possible next steps of a simulation: writes, commands, faults and restarts.
final class Moves {
    private static final int PAIRING_MOVES_MAX = 200;
    private static final int CALM_MOVES = 25;
    private static final long TICK_MILLIS = 200;

    /// How long a secondary throttles its primary before its buffers are full.
    private static final long ROOM_MILLIS = 2_000;

    private static final long QUIT_TIMEOUT_NANOS = 5_000_000_000L;
    private final World world;
    private final SimulatedRuntime runtime;
    private final Settings settings;

    Moves(World world, SimulatedRuntime runtime, Settings settings) {
        this.world = world;
        this.runtime = runtime;
        this.settings = settings;
    }

    /// Starts a pair that is running or resynchronising, which is the initial state of most histories.
    void pairUp() {
        if (world.negotiates) {
            start(world.b, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
            start(world.a, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
            order(world.a, new Order.Failover(FailoverTo.LATEST, false));
            for (int round = 0; round < 10 && world.a.isUp() && world.b.isUp() && !bothAre(State.RUNNING); round++) {
                calm();
                pass();
            }
            return;
        }
        start(world.b, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
        boolean full = world.chance(30);
        start(world.a, Role.PRIMARY, full ? SyncMode.FULL : SyncMode.NONE, false);
        for (int move = 0; move < PAIRING_MOVES_MAX; move++) {
            if (!world.a.isUp() || world.a.up().state() != State.WAITING) {
                return;
            }
            if (!world.deliver()) {
                finish();
            }
        }
    }

    /// Makes one random move. The weights let a history of 100 moves visit several states.
    void random() {
        int dice = world.random.nextInt(1000);
        if (dice < 10) {
            calm();
        } else if (dice < 520) {
            progress();
        } else if (dice < 600) {
            issue(anyPrimary());
        } else if (dice < 680) {
            advanceWrite(anyPrimary());
        } else if (dice < 760) {
            deliverWrite();
        } else if (dice < 790) {
            secondaryGuestWrites(world.peer(anyPrimary()));
        } else if (dice < 860) {
            copy(anyPrimary());
        } else if (dice < 910) {
            pass();
        } else if (dice < 955) {
            order(any());
        } else if (dice < 962) {
            crash(any());
        } else if (dice < 987) {
            restart(world.a.isUp() ? world.b : world.a);
        } else if (dice < 993) {
            link();
        } else if (dice < 995) {
            failDisk(any());
        } else {
            fault(any());
        }
    }

    private Host any() {
        return world.chance(50) ? world.a : world.b;
    }

    /// Runs without faults for a while, so that pending operations complete.
    void calm() {
        for (int move = 0; move < CALM_MOVES; move++) {
            progress();
            copy(anyPrimary());
            advanceWrite(anyPrimary());
            deliverWrite();
            world.rules.check();
        }
    }

    /// Returns a host that is a primary, if there is one.
    private Host anyPrimary() {
        Host host = any();
        return host.is(Role.PRIMARY) ? host : world.peer(host);
    }

    private void progress() {
        if (world.chance(50)) {
            if (!world.deliver()) {
                finish();
            }
        } else {
            finish();
        }
    }

    private void finish() {
        Host host = any();
        if (!(host.isUp() && runtime.finishOne(host))) {
            Host other = world.peer(host);
            if (other.isUp()) {
                runtime.finishOne(other);
            }
        }
    }

    private void issue(Host host) {
        if (!host.is(Role.PRIMARY)
                || !host.admitsWrites()
                || host.up().state() == State.FAILED
                || world.clients.areActive()) {
            return;
        }
        int block = world.random.nextInt(Host.BLOCKS);
        if (!host.isBusy(block)) {
            send(host, block, world.value(), false);
        }
    }

    /// Begins a write, or one step of a resync, on a primary.
    Write send(Host host, int block, int value, boolean copy) {
        Nonce session = host.remote;
        host.marked[block] |= !copy && world.twist.marks();
        Write write = new Write(block, value, copy, session == null ? Write.Remote.NONE : Write.Remote.PENDING);
        host.writes.add(write);
        world.say(() -> host.name + (copy ? " copies " : " writes ") + value + " to " + block);
        if (session != null) {
            world.sent.add(new World.Sent(host, host.up().incarnation, session, write));
        }
        return write;
    }

    /// Applies a primary's write to its own disk, or acknowledges it if that is allowed.
    private void advanceWrite(Host host) {
        if (!host.isUp() || host.writes.isEmpty()) {
            return;
        }
        Write write = host.writes.get(world.random.nextInt(host.writes.size()));
        if (!write.local) {
            host.applyLocally(write);
            return;
        }
        if (write.copy) {
            return;
        }
        host.lacking[write.block] |= write.remote != Write.Remote.PENDING;
        Acknowledgement rule = world.twist.rule(host.up());
        boolean allowed = switch (rule) {
            // The resync copies the writes that the peer has missed.
            case BOTH ->
                write.remote == Write.Remote.DONE
                        || (write.remote != Write.Remote.PENDING
                                && host.remote != null
                                && host.up().state() == State.SYNCING);
            case LOCAL_ONLY -> write.remote != Write.Remote.PENDING;
            case HOLD -> false;
        };
        if (allowed) {
            world.say(() -> host.name + " acknowledges " + write.value);
            host.writes.remove(write);
            world.rules.acknowledged(host, write);
            world.clients.acknowledged(write);
        } else if (rule == Acknowledgement.HOLD) {
            boolean storing = host.up().operation instanceof Operation.Degrading;
            world.hit(storing ? Probe.WRITE_SUSPENDED_UNTIL_STALE_STORED : Probe.WRITE_SUSPENDED_WITHOUT_PEER);
        }
    }

    private void deliverWrite() {
        if (!world.sent.isEmpty()) {
            int index = world.random.nextInt(world.sent.size());
            World.Sent sent = world.sent.remove(index);
            world.say(() -> "the write of " + sent.write().value + " arrives");
            world.deliverWrite(sent);
        }
    }

    private void secondaryGuestWrites(Host host) {
        if (!world.unattended
                && host.is(Role.SECONDARY)
                && host.guestOpen
                && host.up().runsGuestsAhead()
                && host.up().hasCheckpoint()
                && host.up().state() != State.FAILED
                && (host.guestAttached || host.up().clientRefusal().isEmpty())) {
            host.guestAttached = true;
            if (world.chance(30)) {
                return;
            }
            int block = world.random.nextInt(Host.BLOCKS);
            int value = world.value();
            world.say(() -> host.name + "'s own guest writes " + value + " to " + block);
            host.active[block] = value;
            host.expected[block] = value;
            if (!host.guestWrote) {
                host.guestWrote = true;
                runtime.step(host, new Event.GuestWrote());
            }
        }
    }

    private void copy(Host host) {
        if (host.copyAt == Host.NOTHING || host.remote == null || !host.isUp()) {
            return;
        }
        if (host.copyAt < Host.BLOCKS) {
            if (!host.isBusy(host.copyAt)) {
                if (host.copiesAll || host.lacking[host.copyAt]) {
                    send(host, host.copyAt, host.disk[host.copyAt], true);
                }
                host.copyAt++;
            }
        } else if (host.writes.stream().noneMatch(write -> write.copy)) {
            host.copyAt = Host.NOTHING;
            host.copied = true;
            host.peerInSync = true;
            world.post(host, new Event.Copied());
        }
    }

    void pass() {
        int[] millis = {50, 200, 200, 300, 700, 1500};
        world.pass(millis[world.random.nextInt(millis.length)]);
        heartbeat(world.a, world.b);
        heartbeat(world.b, world.a);
        for (Host host : new Host[] {world.a, world.b}) {
            if (host.isUp() && world.chance(90)) {
                runtime.step(host, new Event.Clock());
            }
        }
    }

    void heartbeat(Host from, Host to) {
        boolean lost = !world.calm && world.chance(15);
        if (!from.is(Role.PRIMARY) || !to.isUp() || !world.linkUp || lost) {
            return;
        }
        Optional<Nonce> session = from.up().session();
        if (session.isPresent() && session.equals(to.up().session())) {
            runtime.step(to, new Event.Heard(session.get()));
            if (from.isUp() && to.isUp() && to.up().confirms(session.get())) {
                runtime.step(from, new Event.Confirmed(session.get(), world.nanos()));
            }
            if (from.isUp() && (world.calm || world.chance(90))) {
                BufferUse use = to.bufferUse();
                runtime.step(from, new Event.Heard(session.get()));
                if (from.isUp() && world.mode != Mode.SYNC) {
                    runtime.step(from, new Event.Buffered(session.get(), use));
                }
            }
        }
    }

    private void order(Host host) {
        if (!host.isUp() || world.unattended) {
            return;
        }
        boolean force = !world.arbitrated && world.chance(15);
        Optional<Advice> advice = Advice.of(host.up()).filter(it -> it.order().isPresent());
        // With an arbiter, a forced command states that the peer is gone, which it is not here.
        boolean overrules = advice.flatMap(Advice::order)
                .filter(it ->
                        it instanceof Order.GoAlone || (it instanceof Order.Failover failover && failover.force()))
                .isPresent();
        if (advice.isPresent() && host.up().isIdle() && !(world.arbitrated && overrules) && world.chance(30)) {
            follow(host, advice.get());
        } else {
            order(host, choose(host, force));
        }
    }

    /// Gives the command that a node's status recommends.
    void follow(Host host, Advice advice) {
        Order order = advice.order().orElseThrow();
        host.advised = advice.warnsOfLoss() ? null : order;
        order(host, order);
    }

    void order(Host host, Order order) {
        if (!host.isUp()) {
            return;
        }
        host.forced |= order.equals(new Order.Resync(true));
        host.repeated = host.up().state() == State.FAILING_OVER;
        long request = world.id();
        host.orders.put(request, order);
        if (order instanceof Order.Resync && host.up().role() == Role.PRIMARY) {
            DurableRecord record = host.stored.orElse(null);
            if (record != null && record.standing() == Standing.PROMOTED) {
                world.hit(Probe.PROMOTED_NODE_RESYNCHRONISED);
            }
        }
        runtime.step(host, new Event.OperatorCommand(request, order));
    }

    /// Chooses a command that usually suits the node's state, and occasionally an arbitrary one.
    private Order choose(Host host, boolean force) {
        int dice = world.random.nextInt(10);
        FailoverTo to = world.chance(50) ? FailoverTo.CHECKPOINT : FailoverTo.LATEST;
        boolean leads = host.is(Role.PRIMARY);
        if (dice >= 7) {
            dice = world.random.nextInt(10);
            leads = !leads;
        }
        if (leads && host.up().state() == State.DEGRADED) {
            return dice < 8 ? new Order.Resync(force) : quit();
        } else if (leads && world.negotiates && world.chance(50)) {
            return world.chance(75) ? new Order.Switchover() : new Order.Resize("", 0, world.chance(70));
        } else if (leads) {
            return dice < 5 ? new Order.Checkpoint() : dice < 6 && !world.arbitrated ? new Order.GoAlone() : quit();
        }
        return dice < 5 ? new Order.Failover(to, force) : dice < 6 ? new Order.Checkpoint() : quit();
    }

    /// Returns a quit command with a random timeout, for which a secondary waits for its primary to stop too.
    private Order quit() {
        return new Order.Quit(world.input().nanos() + world.random.nextLong(QUIT_TIMEOUT_NANOS));
    }

    /// Stops both nodes of a running pair in quick succession.
    void stopBoth() {
        while (!bothAre(State.RUNNING)) {
            calm();
        }
        Host first = any();
        stop(first);
        for (int move = world.random.nextInt(CALM_MOVES); move > 0; move--) {
            issue(world.a);
            advanceWrite(world.a);
            deliverWrite();
            progress();
        }
        stop(world.peer(first));
        while (world.a.isUp() || world.b.isUp()) {
            calm();
        }
    }

    /// Simulates a guest that writes continuously while disks and messages are slow.
    void outrun(int ticks) {
        while (!bothAre(State.RUNNING)) {
            calm();
        }
        long filling = 0;
        for (int tick = 0; tick < ticks; tick++) {
            for (int write = 0; write < Host.BLOCKS; write++) {
                issue(world.a);
                advanceWrite(world.a);
                deliverWrite();
            }
            if (world.chance(30)) {
                progress();
            }
            world.pass(TICK_MILLIS);
            heartbeat(world.a, world.b);
            runtime.step(world.a, new Event.Clock());
            runtime.step(world.b, new Event.Clock());
            filling = world.a.guestOpen && world.b.bufferUse().filling() ? filling + 1 : 0;
            Rules.require(filling * TICK_MILLIS < ROOM_MILLIS, "a checkpoint comes before the buffers are full");
            world.rules.check();
        }
    }

    boolean bothAre(State state) {
        return world.a.up().state() == state && world.b.up().state() == state;
    }

    private void stop(Host host) {
        if (host.isUp()) {
            long latest = world.input().nanos() + QUIT_TIMEOUT_NANOS;
            runtime.step(host, new Event.OperatorCommand(world.id(), new Order.Quit(latest)));
        }
    }

    private void crash(Host host) {
        if (host.isUp()) {
            if (!host.pending.isEmpty() && host.up().operation instanceof Operation.Swapping) {
                world.hit(Probe.CRASH_BETWEEN_STORE_AND_SWAP);
            }
            world.crash(host, world.chance(40));
        }
    }

    private void restart(Host host) {
        if (host.isUp() || world.unattended) {
            return;
        }
        boolean primary = world.chance(75) == host.asPrimary;
        boolean equal = Arrays.equals(host.disk, world.peer(host).disk) && world.sent.isEmpty();
        SyncMode sync = world.chance(50) ? SyncMode.FULL : SyncMode.UNSPECIFIED;
        if (equal && world.chance(20)) {
            sync = SyncMode.NONE;
        }
        boolean force = !world.arbitrated && world.chance(15);
        start(host, primary ? Role.PRIMARY : Role.SECONDARY, sync, force);
    }

    void start(Host host, Role asked, SyncMode sync, boolean force) {
        Optional<Identity> buffers = findBuffers(host);
        Role role = world.negotiates ? Role.SECONDARY : asked;
        Optional<DurableRecord> record = role == Role.PRIMARY
                ? host.stored
                : host.stored.map(it -> it.found(buffers.isPresent(), !settings.volatileBuffers()));
        DiskIdentity disk = host.disowned ? DiskIdentity.CHANGED : DiskIdentity.SAME;
        StartDecision decision = StartDecision.decide(
                new StoredState(record, disk, Optional.empty()),
                Optional.of(role).filter(_ -> !world.negotiates),
                force);
        world.say(() -> host.name + " starts as " + role + ", sync " + sync + ", " + decision);
        host.asPrimary = role == Role.PRIMARY;
        host.forced = force;
        host.sync = sync;
        host.wasFollowing = host.stored.isPresent() && host.stored.get().role() == Role.SECONDARY;
        if (!(decision instanceof StartDecision.Refuse)) {
            recover(host, buffers, role);
        }
        host.readLog(world.chance(10));
        if (decision instanceof StartDecision.Refuse) {
            return;
        }
        Step step = Machine.start(
                decision,
                settings,
                new StoredState(record, disk, host.lastSynced),
                sync,
                force,
                world.nonce(),
                world.input());
        if (decision instanceof StartDecision.ServeOn(State state) && state == State.FAILING_OVER) {
            world.hit(Probe.COMMIT_RESUMED_AFTER_A_RESTART);
        }
        host.restartedInSession = host.inSession;
        runtime.run(host, step.node(), step);
        if (host.guestWrote && host.is(Role.SECONDARY)) {
            runtime.step(host, new Event.GuestWrote());
        }
    }

    /// Returns the identity of the buffers on disk that a node's record needs.
    private Optional<Identity> findBuffers(Host host) {
        Optional<DurableRecord> stored =
                host.stored.filter(it -> it.role() == Role.SECONDARY || it.standing() == Standing.FAILING_OVER);
        List<Identity> sets = Stream.concat(host.buffersOf.stream(), host.nextBuffersOf.stream())
                .filter(_ -> !settings.volatileBuffers())
                .toList();
        Optional<Identity> found = stored.flatMap(it -> it.buffersAmong(sets, name -> name));
        Rules.require(
                found.isPresent()
                        || host.historyDiscarded
                        || stored.filter(it -> it.open() && !it.volatileBuffers())
                                .isEmpty(),
                "the durable buffers that a record names are found again");
        return found;
    }

    /// Resumes with the buffers that a process has found. The most recently named ones are still empty.
    private void recover(Host host, Optional<Identity> found, Role role) {
        if (found.isEmpty()
                && host.stored
                        .filter(it -> it.standing() == Standing.FAILING_OVER)
                        .isPresent()) {
            world.hit(Probe.BUFFERS_LOST_IN_A_FAILOVER);
        }
        if (found.isEmpty() || !found.equals(host.buffersOf)) {
            host.emptyBuffers();
            host.expectDisk();
            host.guestWrote = false;
        }
        // The disk of a secondary that was stopped cleanly is its checkpoint, and gets new buffers.
        host.buffersOf = found.or(() -> host.stored
                .filter(it -> !it.open() && it.role() == Role.SECONDARY && role == Role.SECONDARY)
                .map(DurableRecord::identity));
        host.nextBuffersOf = Optional.empty();
    }

    private void failDisk(Host host) {
        if (!host.isUp() || host.up().state() == State.FAILED) {
            return;
        }
        world.say(() -> "the disk of " + host.name + " fails");
        world.hadDiskFailure = true;
        host.diskFailed = true;
        boolean hasSuccessor = host.is(Role.PRIMARY) && host.up().state() == State.RUNNING && settings.handsOver();
        runtime.step(host, new Event.DiskFailed("a fault", world.chance(30)));
        if (hasSuccessor && host.isUp()) {
            Rules.require(
                    Acknowledgement.of(host.up()) == Acknowledgement.HOLD,
                    "a primary whose disk fails gives up its role");
            world.hit(Probe.HANDED_OVER_AFTER_A_DISK_FAILURE);
        }
    }

    private void link() {
        if (world.linkUp) {
            world.say(() -> "the network is cut");
            world.linkUp = !world.chance(60);
            world.breakConnection();
        } else {
            world.say(() -> "the network is whole");
            world.linkUp = true;
        }
    }

    private void fault(Host host) {
        if (!host.isUp()) {
            return;
        }
        if (host.remote != null && world.chance(70)) {
            world.failWrites(host);
            runtime.step(host, new Event.RemoteFailed("a fault"));
            return;
        }
        if (host.pending.isEmpty()) {
            return;
        }
        Action first = host.pending.getFirst();
        Event.FailureSource source = Event.FailureSource.LOCAL;
        long ticket = switch (first) {
            case Action.Store(long own, var _, var _, var _) -> {
                source = Event.FailureSource.STATE_FILE;
                yield own;
            }
            case Action.Flush(long own) -> own;
            case Action.Drain(long own, Optional<Identity> _) -> own;
            case Action.Commit(long own) -> own;
            case Action.Fence(long own) -> own;
            default -> 0;
        };
        if (ticket != 0) {
            host.pending.removeFirst();
            runtime.step(host, new Event.Failed(ticket, source, "a fault"));
        }
    }
}
