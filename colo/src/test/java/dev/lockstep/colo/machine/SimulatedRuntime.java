package dev.lockstep.colo.machine;

import java.util.Arrays;
import java.util.List;
import java.util.Optional;

/// The runtime of a simulated host: it steps the real state machine and carries out its actions.
final class SimulatedRuntime {
    private final World world;

    SimulatedRuntime(World world) {
        this.world = world;
    }

    void step(Host host, Event event) {
        boolean present = host.guestAttached || world.clients.areActive();
        if (present != host.up().hasClients() && !(event instanceof Event.Clients)) {
            step(host, new Event.Clients(present));
        }
        if (!host.isUp()) {
            return;
        }
        ReplicaState before = host.up();
        Event seen = world.mutation.before(before, event);
        world.trace(() -> host.name + " <- " + seen);
        run(host, before, Machine.step(before, seen, world.input()));
    }

    void run(Host host, ReplicaState before, Step decided) {
        Step step = world.mutation.after(before, decided);
        host.node = step.node();
        for (Action action : step.actions()) {
            if (!host.isUp()) {
                return;
            }
            if (!world.faultFree && world.random.nextInt(500) == 0) {
                world.crash(host, world.chance(50));
                return;
            }
            world.trace(() -> "   " + host.name + " -> " + action);
            execute(host, before, action);
        }
    }

    private void execute(Host host, ReplicaState before, Action action) {
        switch (action) {
            case Action.Store it -> host.pending.add(it);
            case Action.Flush it -> host.pending.add(it);
            case Action.Drain it -> host.pending.add(it);
            case Action.Attach it -> host.pending.add(it);
            case Action.CopyBack it -> host.pending.add(it);
            case Action.Commit it -> host.pending.add(it);
            case Action.AskArbiter it -> {
                Invariants.require(
                        !host.diskFailed
                                || it.claim().terms() == Claim.Terms.IN_ANY_CASE
                                || (host.up().operation instanceof Operation.Promoting promoting
                                        && promoting.plan().trigger() == Operation.Promoting.Trigger.HANDOVER),
                        "a node with a failed disk claims only a role that is handed over");
                host.pending.add(it);
            }
            case Action.TestDisk it -> host.pending.add(it);
            case Action.FlushMembers _, Action.SweepMarks _, Action.ReplaceMembership _ ->
                throw new Violation("a pair has no members");
            case Action.Demote it -> retirePath(host, it);
            case Action.Grow it -> retirePath(host, it);
            case Action.DisconnectClients it -> host.guestAttached = false;
            case Action.RoleChanged it -> world.invariants.roleChanged(host, before, it);
            case Action.Fence it -> {
                if (world.mutation.fences()) {
                    host.target = null;
                }
                host.pending.add(it);
            }
            case Action.ShutGuest it -> host.guestOpen = false;
            case Action.OpenGuest it -> host.guestOpen = true;
            case Action.FailRemote it -> world.failWrites(host);
            case Action.Send it -> send(host, it);
            case Action.Reply it -> reply(host, it.call(), it.reply());
            case Action.Refuse it -> refuse(it.call(), it.refusal());
            case Action.OpenTarget it -> openTarget(host, it);
            case Action.SwapBuffers it -> world.invariants.swapped(host);
            case Action.StopSaving it -> {
                host.inconsistent &= host.stored.orElseThrow().standing() == Standing.INCONSISTENT;
                host.emptyBuffers();
                host.saving = false;
                host.buffersOf = Optional.empty();
                world.hit(Probe.PRE_SYNC_SNAPSHOT_DROPPED);
            }
            case Action.DropBuffers it -> world.invariants.dropped(host);
            case Action.InvalidatePeer it -> {
                Arrays.fill(host.outOfSync, true);
                host.copiesAll = true;
            }
            case Action.StartCopy it -> {
                Invariants.require(!host.diskFailed, "a failed disk is no resync source");
                host.copyAt = world.mutation.copies() ? 0 : Host.BLOCKS;
                if (!host.copiesAll) {
                    world.hit(Probe.PARTIAL_RESYNC);
                    if (host.bitmapLoaded) {
                        world.hit(Probe.PARTIAL_RESYNC_AFTER_A_CRASH);
                    }
                    if (host.resyncProgressSaved) {
                        world.hit(Probe.RESYNC_RESUMED);
                    }
                }
                host.copiesAll = false;
                host.resyncProgressSaved = false;
            }
            case Action.Answer it -> {
                world.invariants.answered(host, before, it);
                world.clients.answered(host, it);
                world.supervisor(host).answered(it);
            }
            case Action.Ready it -> {}
            case Action.Changed it -> world.invariants.changed(host, before, it);
            case Action.Warn it -> {}
            case Action.Exit it -> {
                if (it.failure().isPresent() && before.operation instanceof Operation.Joining) {
                    world.hit(Probe.JOIN_REFUSED);
                }
                if (it.failure().isPresent() && before.operation instanceof Operation.Claiming) {
                    world.hit(Probe.SUPERSEDED_BY_ITS_SECONDARY);
                }
                world.crash(host, false);
            }
        }
    }

    /// Fails the requests in the data path. The new path has no buffers, and its guest is held.
    private void retirePath(Host host, Action action) {
        host.guestOpen = false;
        host.pathNumber++;
        world.failWrites(host);
        host.writes.forEach(write -> host.outOfSync[write.block] = true);
        host.writes.clear();
        host.pending.removeIf(it -> it instanceof Action.Drain
                || it instanceof Action.Flush
                || it instanceof Action.Attach
                || it instanceof Action.CopyBack);
        host.pending.add(action);
    }

    private void rebuildPath(Host host, long ticket) {
        host.emptyBuffers();
        host.expectDisk();
        host.guestWrote = false;
        host.nextBuffersOf = Optional.empty();
        host.buffersOf = host.stored.filter(_ -> host.up().hasCheckpoint()).map(DurableRecord::identity);
        host.loadBitmap(false);
        step(host, new Event.Done(ticket));
    }

    private void openTarget(Host host, Action.OpenTarget open) {
        host.target = open.session();
        host.saving = open.saving();
        DurableRecord record = host.stored.orElseThrow();
        if (!open.saving()) {
            host.emptyBuffers();
        }
        world.invariants.joined(host, open.session(), record.standing() == Standing.INCONSISTENT);
    }

    private void send(Host host, Action.Send send) {
        Host peer = world.peer(host);
        if (!world.linkUp || !peer.isUp()) {
            world.post(host, new Event.Unreachable(send.call(), "no route"));
            return;
        }
        long call = world.id();
        host.calls.add(send.call());
        world.callers.put(
                call, new World.Caller(host, host.up().incarnation, send.call(), world.connection, send.request()));
        if (send.request() instanceof Message.Checkpoint && host.lastRequest.equals(Optional.of(send.request()))) {
            world.hit(Probe.CHECKPOINT_REQUESTED_TWICE);
        }
        world.invariants.requestSent(host, send.request());
        host.lastRequest = Optional.of(send.request());
        world.transmit(peer, peer.up().incarnation, new Event.PeerRequest(call, send.request()));
    }

    private void reply(Host host, long call, Message.Reply original) {
        world.invariants.replied(host, original);
        Message.Reply reply = original instanceof Message.Known known ? known.with(host.diverged()) : original;
        World.Caller caller = world.callers.get(call);
        if (caller != null && caller.connection() == world.connection) {
            world.transmit(caller.host(), caller.incarnation(), new Event.Replied(caller.call(), reply));
        }
    }

    private void refuse(long call, Refusal refusal) {

        World.Caller caller = world.callers.get(call);
        if (caller == null) {
            return;
        }
        if (caller.connection() == world.connection) {
            world.transmit(caller.host(), caller.incarnation(), new Event.Refused(caller.call(), refusal));
        }
        switch (caller.request()) {
            case Message.Join join
            when refusal.code() == Refusal.Code.SESSION_OVER -> world.hit(Probe.LATE_JOIN_REFUSED);
            case Message.Checkpoint checkpoint -> world.hit(Probe.LATE_CHECKPOINT_REFUSED);
            case Message.Leave leave -> world.hit(Probe.LATE_LEAVE_REFUSED);
            case Message.Query query -> world.hit(Probe.PRIMARY_REFUSED_PEER_REQUEST);
            case Message.PeerStale stale
            when refusal.isFromPrimary() -> world.hit(Probe.PROMOTED_NODE_REFUSED_STALE_NOTICE);
            default -> {}
        }
    }

    /// Completes one long-running action, if possible.
    void finish(Host host, int index) {
        Action action = host.pending.get(index);
        if (hangs(host) && !(action instanceof Action.AskArbiter || action instanceof Action.Demote)) {
            return;
        }
        switch (action) {
            case Action.Demote(long ticket) -> {
                host.pending.remove(index);
                rebuildPath(host, ticket);
            }
            case Action.Grow grow -> {
                host.pending.remove(index);
                world.hit(Probe.DISK_GROWN);
                rebuildPath(host, grow.ticket());
            }
            case Action.TestDisk(long ticket) -> {
                host.pending.remove(index);
                if (host.is(Role.SECONDARY)) {
                    world.drive(host).reopen();
                }
                boolean works = world.drive(host).works() && (world.faultFree || world.chance(30));
                Event outcome = works
                        ? new Event.Done(ticket)
                        : new Event.Failed(ticket, Event.FailureSource.LOCAL, "still broken");
                step(host, outcome);
                host.diskFailed &= host.isUp() && host.up().diskFailure.isPresent();
            }
            case Action.Store(
                    long ticket,
                    DurableRecord record,
                    Optional<Nonce> lastSynced,
                    DiskIdentity disk,
                    var owner,
                    var _) -> {
                host.storedOwner = owner;
                host.diskReplaced = disk == DiskIdentity.CHANGED || (host.diskReplaced && disk != DiskIdentity.SAME);
                host.pending.remove(index);
                host.rebaseBitmap(lastSynced);
                if (!world.faultFree && world.random.nextInt(500) == 0) {
                    world.crash(host, world.chance(50));
                    return;
                }
                world.invariants.stored(host, record);
                if (world.chance(50)) {
                    host.clearSyncedMarks();
                }
                step(host, new Event.Stored(ticket, record));
            }
            case Action.Flush(long ticket) -> {
                host.pending.remove(index);
                endFlush(host, ticket, flushBoth(host));
            }
            case Action.Drain(long ticket, Optional<Identity> next) -> drain(host, ticket, next, index);
            case Action.Fence(long ticket) -> {
                host.pending.remove(index);
                endFlush(
                        host,
                        ticket,
                        world.drive(host).flush() ? Optional.empty() : Optional.of(Event.FailureSource.LOCAL));
            }
            case Action.CopyBack(long ticket) -> {
                host.pending.remove(index);
                copyBack(host, ticket);
            }
            case Action.Attach(long ticket, String _, Nonce session) -> attach(host, ticket, session, index);
            case Action.AskArbiter(long ticket, Claim claim) -> {
                host.pending.remove(index);
                world.arbitrate(host, ticket, claim);
            }
            case Action.Commit(long ticket) -> {
                if (world.drive(host).works() && !host.commitBlock()) {
                    host.diskFailed = false;
                    host.pending.remove(index);
                    step(host, new Event.Done(ticket));
                }
            }
            default -> throw new IllegalStateException("not a long action: " + action);
        }
    }

    private void drain(Host host, long ticket, Optional<Identity> next, int index) {
        if (host.guestOpen) {
            host.pending.remove(index);
            step(host, new Event.Failed(ticket, Event.FailureSource.LOCAL, "the guest was let in"));
            return;
        }
        if (!host.writes.isEmpty() && world.mutation.drains()) {
            return;
        }
        host.pending.remove(index);
        host.nextBuffersOf = next;
        endFlush(host, ticket, flushBoth(host));
    }

    /// Whether the host's drive hangs, or the one that it replicates to.
    boolean hangs(Host host) {
        return world.drive(host).hangs()
                || (host.remote != null && world.drive(world.peer(host)).hangs());
    }

    /// Flushes a node's disk, and its secondary's if it has one. Returns where that failed.
    Optional<Event.FailureSource> flushBoth(Host host) {
        if (!world.drive(host).flush()) {
            return Optional.of(Event.FailureSource.LOCAL);
        }
        if (host.up().role() == Role.PRIMARY && host.up().session().isPresent()) {
            if (!reachesTarget(host) || !world.drive(world.peer(host)).flush()) {
                world.failWrites(host);
                return Optional.of(Event.FailureSource.REMOTE);
            }
            for (int block = 0; block < Host.BLOCKS && host.peerInSync; block++) {
                host.outOfSync[block] &= host.isBusy(block);
            }
        }
        return Optional.empty();
    }

    private boolean reachesTarget(Host host) {
        return host.remote != null && world.linkUp && host.remote.equals(world.peer(host).target);
    }

    private void endFlush(Host host, long ticket, Optional<Event.FailureSource> failure) {
        if (host.isUp()) {
            step(
                    host,
                    failure.<Event>map(source -> new Event.Failed(ticket, source, "a flush failed"))
                            .orElseGet(() -> new Event.Done(ticket)));
        }
    }

    private void attach(Host host, long ticket, Nonce session, int index) {
        host.pending.remove(index);
        if (world.linkUp
                && session.equals(world.peer(host).target)
                && host.up().session().equals(Optional.of(session))
                && !world.drive(world.peer(host)).hangs()) {
            host.remote = session;
            host.peerInSync = false;
            endFlush(host, ticket, flushBoth(host));
        } else {
            step(host, new Event.Failed(ticket, Event.FailureSource.REMOTE, "cannot attach"));
        }
    }

    /// Copies the out-of-sync blocks from the secondary. The link may fail after any of them.
    private void copyBack(Host host, long ticket) {
        for (int block = 0; block < Host.BLOCKS; block++) {
            if (!reachesTarget(host) || !world.drive(host).works() || (!world.faultFree && world.chance(5))) {
                step(host, new Event.Failed(ticket, Event.FailureSource.LOCAL, "cannot copy back"));
                return;
            }
            if (host.outOfSync[block]) {
                host.put(block, world.peer(host).disk[block]);
                host.expected[block] = host.disk[block];
            }
        }
        world.hit(Probe.COPIED_BACK);
        endFlush(host, ticket, flushBoth(host));
    }

    private static boolean isOrdered(Action action) {
        return action instanceof Action.Store || action instanceof Action.Demote || action instanceof Action.Grow;
    }

    /// Ends one long action. Stores and rebuilds of the data path end in order, all others at any time.
    boolean finishOne(Host host) {
        List<Action> pending = host.pending;
        if (pending.isEmpty()) {
            return false;
        }
        int index = world.random.nextInt(pending.size());
        if (isOrdered(pending.get(index))) {
            index = 0;
            while (!isOrdered(pending.get(index))) {
                index++;
            }
        }
        finish(host, index);
        return true;
    }
}
