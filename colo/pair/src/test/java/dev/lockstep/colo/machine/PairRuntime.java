package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.core.Trigger;
import dev.lockstep.colo.machine.pair.PairOperation;
import java.util.Arrays;
import java.util.Optional;

/// The runtime of a host of a simulated pair.
final class PairRuntime extends SimulatedRuntime<PairHost> {
    private final PairWorld world;

    PairRuntime(PairWorld world) {
        super(world);
        this.world = world;
    }

    @Override
    void step(PairHost host, Event event) {
        boolean present = host.guestAttached || world.clients.areActive();
        if (present != host.up().hasClients() && !(event instanceof Event.Clients)) {
            step(host, new Event.Clients(present, !present));
        }
        super.step(host, event);
    }

    @Override
    void execute(PairHost host, NodeState before, Action action) {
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
                                || (host.up().operation instanceof PairOperation.Promoting promoting
                                        && promoting.plan().trigger() == Trigger.HANDOVER),
                        "a node with a failed disk claims only a role that is handed over");
                host.pending.add(it);
            }
            case Action.TestDisk it -> host.pending.add(it);
            case Action.FlushMembers _,
                    Action.SweepMarks _,
                    Action.ReplaceMembership _,
                    Action.Quiesce _,
                    Action.OnJournal _ -> throw new Violation("a pair has no members");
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
            case Action.Ready _, Action.WatchWrites _ -> {}
            case Action.Changed it -> world.invariants.changed(host, before, it);
            case Action.Warn it -> {}
            case Action.Exit it -> {
                if (it.failure().isPresent() && before.operation instanceof PairOperation.Joining) {
                    world.hit(Probe.JOIN_REFUSED);
                }
                if (it.failure().isPresent() && before.operation instanceof PairOperation.Claiming) {
                    world.hit(Probe.SUPERSEDED_BY_ITS_SECONDARY);
                }
                world.crash(host, false);
            }
        }
    }

    /// Fails the requests in the data path. The new path has no buffers, and its guest is held.
    private void retirePath(PairHost host, Action action) {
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

    private void rebuildPath(PairHost host, long ticket) {
        host.emptyBuffers();
        host.expectDisk();
        host.guestWrote = false;
        host.nextBuffersOf = Optional.empty();
        host.buffersOf = host.stored.filter(_ -> host.up().hasCheckpoint()).map(DurableRecord::identity);
        host.loadBitmap(false);
        step(host, new Event.Done(ticket));
    }

    private void openTarget(PairHost host, Action.OpenTarget open) {
        host.target = open.session();
        host.saving = open.saving();
        DurableRecord record = host.stored.orElseThrow();
        if (!open.saving()) {
            host.emptyBuffers();
        }
        world.invariants.joined(host, open.session(), record.standing() == Standing.INCONSISTENT);
    }

    private void send(PairHost host, Action.Send send) {
        if (!world.network.send(host, world.peer(host), send.call(), send.request())) {
            return;
        }
        if (send.request() instanceof Message.Checkpoint && host.lastRequest.equals(Optional.of(send.request()))) {
            world.hit(Probe.CHECKPOINT_REQUESTED_TWICE);
        }
        world.invariants.requestSent(host, send.request());
        host.lastRequest = Optional.of(send.request());
    }

    private void reply(PairHost host, long call, Message.Reply original) {
        world.invariants.replied(host, original);
        Message.Reply reply = original instanceof Message.Known known ? known.with(host.diverged()) : original;
        world.network.reply(call, reply);
    }

    private void refuse(long call, Refusal refusal) {
        world.network.refuse(call, refusal).ifPresent(request -> refused(request, refusal));
    }

    private void refused(Message.Request request, Refusal refusal) {
        switch (request) {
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

    @Override
    void finish(PairHost host, int index) {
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
                testDisk(host, ticket);
            }
            case Action.Store store -> {
                host.pending.remove(index);
                host.rebaseBitmap(store.lastSynced());
                if (!beginStore(host, store)) {
                    return;
                }
                world.invariants.stored(host, store.record());
                if (world.chance(50)) {
                    host.clearSyncedMarks();
                }
                step(host, new Event.Stored(store.ticket(), store.record()));
            }
            case Action.Flush(long ticket) -> {
                host.pending.remove(index);
                endFlush(host, ticket, flushBoth(host));
            }
            case Action.Drain(long ticket, Optional<Identity> next) -> drain(host, ticket, next, index);
            case Action.Fence(long ticket) -> {
                host.pending.remove(index);
                endFlush(host, ticket, host.drive.flush() ? Optional.empty() : Optional.of(Event.FailureSource.LOCAL));
            }
            case Action.CopyBack(long ticket) -> {
                host.pending.remove(index);
                copyBack(host, ticket);
            }
            case Action.Attach(long ticket, String _, Nonce session) -> attach(host, ticket, session, index);
            case Action.AskArbiter(long ticket, Claim claim) -> {
                host.pending.remove(index);
                world.arbiter.arbitrate(host, ticket, claim);
            }
            case Action.Commit(long ticket) -> {
                if (host.drive.works() && !host.commitBlock()) {
                    host.diskFailed = false;
                    host.pending.remove(index);
                    step(host, new Event.Done(ticket));
                }
            }
            default -> throw new IllegalStateException("not a long action: " + action);
        }
    }

    private void drain(PairHost host, long ticket, Optional<Identity> next, int index) {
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
    boolean hangs(PairHost host) {
        return host.drive.hangs()
                || (host.remote != null && world.peer(host).drive.hangs());
    }

    /// Flushes a node's disk, and its secondary's if it has one. Returns where that failed.
    Optional<Event.FailureSource> flushBoth(PairHost host) {
        if (!host.drive.flush()) {
            return Optional.of(Event.FailureSource.LOCAL);
        }
        if (host.up().role() == Role.PRIMARY && host.up().session().isPresent()) {
            if (!reachesTarget(host) || !world.peer(host).drive.flush()) {
                world.failWrites(host);
                return Optional.of(Event.FailureSource.REMOTE);
            }
            world.invariants.flushedBoth(host);
            for (int block = 0; block < Host.BLOCKS && host.peerInSync; block++) {
                host.outOfSync[block] &= host.isBusy(block);
            }
        }
        return Optional.empty();
    }

    private boolean reachesTarget(PairHost host) {
        return host.remote != null && world.link.up && host.remote.equals(world.peer(host).target);
    }

    private void endFlush(PairHost host, long ticket, Optional<Event.FailureSource> failure) {
        if (host.isUp()) {
            step(
                    host,
                    failure.<Event>map(source -> new Event.Failed(ticket, source, "a flush failed"))
                            .orElseGet(() -> new Event.Done(ticket)));
        }
    }

    private void attach(PairHost host, long ticket, Nonce session, int index) {
        host.pending.remove(index);
        if (world.link.up
                && session.equals(world.peer(host).target)
                && host.up().session().equals(Optional.of(session))
                && !world.peer(host).drive.hangs()) {
            host.remote = session;
            host.peerInSync = false;
            endFlush(host, ticket, flushBoth(host));
        } else {
            step(host, new Event.Failed(ticket, Event.FailureSource.REMOTE, "cannot attach"));
        }
    }

    /// Copies the out-of-sync blocks from the secondary. The link may fail after any of them.
    private void copyBack(PairHost host, long ticket) {
        // A full drive is reported before the copy fails.
        if (!host.drive.acceptsWrite() && !host.isUp()) {
            return;
        }
        for (int block = 0; block < Host.BLOCKS; block++) {
            if (!reachesTarget(host) || !host.drive.works() || (!world.faultFree && world.chance(5))) {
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
}
