package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.entry.Machine;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Simulates an operator who starts nodes and gives commands.
record Operator(PairWorld world, PairRuntime runtime, Settings settings) {
    private static final long QUIT_TIMEOUT_NANOS = 5_000_000_000L;

    void randomCommand(PairHost host) {
        if (!host.isUp() || world.unattended) {
            return;
        }
        boolean force = !world.arbitrated && !world.unforced && world.chance(15);
        Optional<Advice> advice = host.up().advice().filter(it -> it.order().isPresent());
        // With an arbiter, a forced command states that the peer is gone, which it is not here.
        boolean overridesArbiter = advice.flatMap(Advice::order)
                .filter(it ->
                        it instanceof Order.GoAlone || (it instanceof Order.Failover failover && failover.force()))
                .isPresent();
        if (advice.isPresent() && host.up().isIdle() && !(world.arbitrated && overridesArbiter) && world.chance(30)) {
            applyAdvice(host, advice.get());
        } else {
            command(host, chooseCommand(host, force));
        }
    }

    /// Gives the command that a node's status recommends.
    void applyAdvice(PairHost host, Advice advice) {
        Order order = advice.order().orElseThrow();
        host.advised = advice.warnsOfLoss() ? null : order;
        command(host, order);
    }

    void command(PairHost host, Order order) {
        if (!host.isUp() || (world.unforced && acceptsLoss(host, order))) {
            host.advised = null;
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

    /// Whether a command drops writes by design, or states something about the peer that is not true. A release is safe
    /// if the peer has been switched off as a secondary in a session.
    private boolean acceptsLoss(PairHost host, Order order) {
        PairHost peer = world.peer(host);
        return switch (order) {
            case Order.Failover failover -> failover.force() || failover.to() == FailoverTo.CHECKPOINT;
            case Order.GoAlone _ ->
                peer.isUp()
                        || !host.up().isIdle()
                        || peer.stored
                                .filter(it -> it.role() == Role.SECONDARY && it.open())
                                .isEmpty();
            default -> false;
        };
    }

    /// Chooses a command that usually suits the node's state, and occasionally an arbitrary one.
    private Order chooseCommand(PairHost host, boolean force) {
        int roll = world.random.nextInt(10);
        FailoverTo to = world.chance(50) ? FailoverTo.CHECKPOINT : FailoverTo.LATEST;
        boolean isPrimary = host.is(Role.PRIMARY);
        if (roll >= 7) {
            roll = world.random.nextInt(10);
            isPrimary = !isPrimary;
        }
        if (isPrimary && host.up().state() == State.DEGRADED) {
            return roll < 8 ? new Order.Resync(force) : quit();
        } else if (isPrimary && world.negotiates && world.chance(50)) {
            return world.chance(75) ? new Order.Switchover(Optional.empty()) : new Order.Resize("", 0);
        } else if (isPrimary) {
            return roll < 5 ? new Order.Checkpoint() : roll < 6 && !world.arbitrated ? new Order.GoAlone() : quit();
        }
        return roll < 5 ? new Order.Failover(to, force) : roll < 6 ? new Order.Checkpoint() : quit();
    }

    /// Returns a quit command with a random timeout, for which a secondary waits for its primary to stop too.
    private Order quit() {
        return new Order.Quit(world.input().nanos() + world.random.nextLong(QUIT_TIMEOUT_NANOS));
    }

    void stop(PairHost host) {
        if (host.isUp()) {
            long latest = world.input().nanos() + QUIT_TIMEOUT_NANOS;
            runtime.step(host, new Event.OperatorCommand(world.id(), new Order.Quit(latest)));
        }
    }

    void restart(PairHost host) {
        if (host.isUp() || world.unattended) {
            return;
        }
        boolean primary = world.chance(75) == host.asPrimary;
        boolean equal = Arrays.equals(host.contents(), world.peer(host).contents())
                && Arrays.equals(host.contents(), world.peer(host).disk)
                && world.sent.isEmpty();
        SyncMode sync = world.chance(50) ? SyncMode.FULL : SyncMode.UNSPECIFIED;
        if (equal && world.chance(20)) {
            sync = SyncMode.NONE;
        }
        boolean force = !world.arbitrated && !world.unforced && world.chance(15);
        start(host, primary ? Role.PRIMARY : Role.SECONDARY, sync, force);
    }

    void start(PairHost host, Role requested, SyncMode sync, boolean force) {
        host.drive.reopen();
        Optional<Identity> buffers = findBuffers(host);
        Role role = world.negotiates ? Role.SECONDARY : requested;
        Optional<DurableRecord> record = role == Role.PRIMARY
                ? host.stored
                : host.stored.map(it -> it.found(buffers.isPresent(), !settings.volatileBuffers()));
        DiskIdentity disk = host.diskReplaced ? DiskIdentity.CHANGED : DiskIdentity.SAME;
        StartDecision decision = StartDecision.decide(
                new StoredState(record, disk, Optional.empty()),
                Optional.of(role).filter(_ -> !world.negotiates),
                force);
        world.trace(() -> host.name + " starts as " + role + ", sync " + sync + ", " + decision);
        host.asPrimary = role == Role.PRIMARY;
        host.forced = force;
        host.sync = sync;
        host.wasSecondary = host.stored.isPresent() && host.stored.get().role() == Role.SECONDARY;
        if (!(decision instanceof StartDecision.Refuse)) {
            recoverBuffers(host, buffers, role);
        }
        host.loadBitmap(!world.faultFree && world.chance(10));
        if (decision instanceof StartDecision.Refuse) {
            return;
        }
        Step step = Machine.start(
                decision,
                settings,
                host.storedState(record, disk, world.markedBytes, Optional.empty(), 0),
                sync,
                force,
                world.nonce(),
                world.input(),
                /* downNanos= */ 0);
        if (decision instanceof StartDecision.ServeOn(State state) && state == State.FAILING_OVER) {
            world.hit(Probe.COMMIT_RESUMED_AFTER_A_RESTART);
        }
        host.restartedInSession = host.inSession;
        runtime.run(host, Host.state(step), step);
        if (host.guestWrote && host.is(Role.SECONDARY)) {
            runtime.step(host, new Event.GuestWrote());
        }
    }

    /// Returns the identity of the buffers on disk that a node's record needs.
    private Optional<Identity> findBuffers(PairHost host) {
        Optional<DurableRecord> stored =
                host.stored.filter(it -> it.role() == Role.SECONDARY || it.standing() == Standing.FAILING_OVER);
        List<Identity> sets = Stream.concat(host.buffersOf.stream(), host.nextBuffersOf.stream())
                .filter(_ -> !settings.volatileBuffers())
                .toList();
        Optional<Identity> found = stored.flatMap(it -> it.buffersAmong(sets, name -> name));
        Invariants.require(
                found.isPresent()
                        || host.historyDiscarded
                        || stored.filter(it -> it.open() && !it.volatileBuffers())
                                .isEmpty(),
                "the durable buffers that a record names are found again");
        return found;
    }

    /// Resumes with the buffers that a process has found. The most recently named ones are still empty.
    private void recoverBuffers(PairHost host, Optional<Identity> found, Role role) {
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
}
