package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.entry.Machine;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;

/// The runtime of a simulated member, and of the node of a pair in `sync` mode that is to become one.
final class MemberRuntime extends SimulatedRuntime<MemberHost> {
    private final MemberWorld world;

    MemberRuntime(MemberWorld world) {
        super(world);
        this.world = world;
    }

    /// Starts a process from what its host has stored.
    void start(MemberHost host) {
        world.trace(() -> host.name + " starts");
        host.drive.reopen();
        if (!world.faultFree && world.chance(5)) {
            host.lastSynced = Optional.empty();
        }
        host.diskReplaced |= host.truncated && world.mutation.noticesTruncation();
        host.truncated = false;
        if (host.diskReplaced || host.stored.isEmpty()) {
            host.voidJournal();
        }
        if (world.corruption.enabled && !host.checked.open()) {
            host.checked.crash(/* power= */ false);
            return;
        }
        StoredState stored = host.storedState(
                host.stored.map(it -> it.found(false, false)),
                host.diskReplaced ? DiskIdentity.CHANGED : DiskIdentity.SAME,
                0,
                host.enrolment,
                host.modifiedMillis);
        Step step = Machine.start(
                StartDecision.decide(stored, Optional.empty(), false),
                world.mutation.settings(TestSettings.member(host.configuration, world.nextHeartbeatTimeoutNanos())),
                stored,
                SyncMode.UNSPECIFIED,
                false,
                world.nonce(),
                world.input(),
                /* downNanos= */ 0);
        run(host, Host.state(step), step);
        if (!host.journal.entries.isEmpty()) {
            host.journal.report();
        }
    }

    /// Passes an event to the machine. Like the link, it grows a smaller disk of a member that is about to be joined.
    @Override
    void step(MemberHost host, Event event) {
        if (event instanceof Event.Replied(long call, Message.Reply reply) && host.sizeChecks.containsKey(call)) {
            MemberHost member = host.sizeChecks.remove(call);
            if (!(reply instanceof Message.Known)) {
                super.step(host, new Event.Unreachable(call, "the member's disk has been grown"));
                return;
            }
            if (member != null && member.size < host.size) {
                host.sizeChecks.put(call, member);
                world.network.send(host, member, call, new Message.Grow("", host.size));
                return;
            }
        }
        super.step(host, event);
    }

    @Override
    void execute(MemberHost host, NodeState before, Action action) {
        switch (action) {
            case Action.Store _,
                    Action.Flush _,
                    Action.FlushMembers _,
                    Action.Drain _,
                    Action.SweepMarks _,
                    Action.CopyBack _,
                    Action.TestDisk _,
                    Action.Quiesce _,
                    Action.AskArbiter _ -> host.pending.add(action);
            case Action.OnJournal it -> {
                world.snapshots.starts(host, it);
                host.pending.add(it);
            }
            case Action.ReplaceMembership it -> {
                world.invariants.proposes(host, it.next());
                host.pending.add(it);
            }
            case Action.Attach it -> {
                host.sessions.add(new SimulatedSession(world, it.session(), host, receiver(host, it.member())));
                host.pending.add(it);
            }
            case Action.Demote _, Action.Grow _ -> {
                host.closePath();
                host.pending.add(action);
            }
            case Action.Fence it -> {
                host.stampAtJoin = before.stamp;
                host.wasComplete = host.hasCopy();
                host.target = world.mutation.fences() ? null : host.target;
                host.pending.add(it);
            }
            case Action.OpenTarget it -> host.target = it.session();
            case Action.ShutGuest _ -> host.guestOpen = false;
            case Action.OpenGuest _ -> host.guestOpen = true;
            case Action.FailRemote it ->
                sessions(host, session -> it.session().orElse(session.id).equals(session.id))
                        .forEach(SimulatedSession::close);
            case Action.StartCopy it -> {
                Invariants.require(!host.diskFailed, "a failed disk is not a resync source");
                sessions(host, session -> session.id.equals(it.session()))
                        .forEach(session -> world.workload.startResync(session, it.peerRegions()));
            }
            case Action.Send it -> send(host, it);
            case Action.Reply it -> world.network.reply(it.call(), withMarks(host, it.reply()));
            case Action.Refuse it -> {
                var _ = world.network.refuse(it.call(), it.refusal());
            }
            case Action.Answer it -> world.invariants.answered(host, it);
            case Action.RoleChanged it -> world.invariants.roleChanged(host, it);
            case Action.Exit _ -> {
                host.checked.stop();
                world.crash(host, false);
            }
            case Action.Commit _, Action.SwapBuffers _ -> throw new Violation("a member has no buffers");
            case Action.Changed _,
                    Action.Warn _,
                    Action.Ready _,
                    Action.WatchWrites _,
                    Action.DisconnectClients _,
                    Action.StopSaving _,
                    Action.DropBuffers _,
                    Action.InvalidatePeer _ -> {}
        }
    }

    private static List<SimulatedSession> sessions(MemberHost host, Predicate<SimulatedSession> wanted) {
        return host.sessions.stream().filter(wanted).toList();
    }

    private MemberHost receiver(MemberHost sender, String name) {
        return world.host(
                name.equals(Member.PEER)
                        ? sender.configuration.members().getFirst().name()
                        : name);
    }

    private void send(MemberHost host, Action.Send send) {
        MemberHost receiver = receiver(host, send.member());
        if (send.request() instanceof Message.Query query && query.joining()) {
            host.sizeChecks.put(send.call(), receiver);
        }
        if (send.request() instanceof Message.TakeSnapshot it
                && it.phase() == SnapshotPhase.CUT
                && it.anchorFor().isEmpty()) {
            world.snapshots.cuts(host, it.id());
        }
        world.network.send(host, receiver, send.call(), send.request());
    }

    private static Message.Reply withMarks(MemberHost host, Message.Reply reply) {
        return switch (reply) {
            case Message.Known known -> known.with(host.diverged());
            case Message.Joined joined
            when host.up().hasMembers() -> new Message.Joined(joined.session(), host.diverged());
            default -> reply;
        };
    }

    @Override
    void finish(MemberHost host, int index) {
        Action action = host.pending.get(index);
        if (!canFinish(host, action)) {
            return;
        }
        host.pending.remove(index);
        switch (action) {
            case Action.Store store -> store(host, store);
            case Action.Demote(long ticket) -> step(host, new Event.Done(ticket));
            case Action.Grow grow -> {
                host.size = Math.max(host.size, grow.bytes());
                step(host, new Event.Done(grow.ticket()));
            }
            case Action.TestDisk(long ticket) -> {
                // A secondary restores the size of its image, unless the machine has yet to store the damage.
                if (host.truncated && !host.up().damaged) {
                    host.truncated = false;
                    host.voidJournal();
                    host.journal.report();
                }
                if (host.isUp()) {
                    testDisk(host, ticket);
                }
            }
            case Action.SweepMarks(long ticket) -> {
                host.sweepMarks();
                step(host, new Event.Done(ticket));
            }
            case Action.Fence(long ticket) -> flush(host, ticket, Set.of());
            case Action.Flush(long ticket) -> flushAll(host, ticket);
            case Action.Drain drain when host.guestOpen -> fail(host, drain.ticket(), FailureSource.LOCAL);
            case Action.Drain drain -> flushAll(host, drain.ticket());
            case Action.Quiesce(long ticket) when host.guestOpen -> fail(host, ticket, FailureSource.LOCAL);
            case Action.Quiesce(long ticket) -> step(host, new Event.Done(ticket));
            case Action.OnJournal it -> world.snapshots.finish(host, it);
            case Action.FlushMembers(long ticket, Set<Nonce> sessions) -> flush(host, ticket, sessions);
            case Action.Attach attach -> {
                sessions(host, it -> it.id.equals(attach.session())).forEach(it -> it.attached = true);
                flush(host, attach.ticket(), Set.of(attach.session()));
            }
            case Action.CopyBack(long ticket) -> copyBack(host, ticket);
            case Action.AskArbiter(long ticket, Claim claim) -> world.arbiter.arbitrate(host, ticket, claim);
            case Action.ReplaceMembership replace -> {
                if (replace.expected().isEmpty() && replace.next().version() > 1) {
                    world.reach(MemberProbe.RECORD_WRITTEN_AGAIN);
                }
                world.arbiter.replaceMembership(host, replace);
            }
            default -> throw new IllegalStateException("not a long action: " + action);
        }
    }

    /// Completes the oldest long action that can complete, and returns whether there was one.
    boolean finishOldest(MemberHost host) {
        boolean behindOrdered = false;
        for (int index = 0; index < host.pending.size(); index++) {
            Action action = host.pending.get(index);
            if (canFinish(host, action) && !(behindOrdered && isOrdered(action))) {
                finish(host, index);
                return true;
            }
            behindOrdered |= isOrdered(action);
        }
        return false;
    }

    private static boolean canFinish(MemberHost host, Action action) {
        if (host.paused) {
            return false;
        }
        if (action instanceof Action.AskArbiter || action instanceof Action.ReplaceMembership) {
            return true;
        }
        return action instanceof Action.Demote
                || (!host.drive.hangs()
                        && switch (action) {
                            case Action.Drain _ -> host.guestOpen || (isDrained(host) && !stalls(host, _ -> true));
                            // The failure of a session reaches the machine before the end of its request does.
                            case Action.Quiesce _ ->
                                host.guestOpen
                                        || (isDrained(host)
                                                && host.sessions.stream().allMatch(it -> it.isOpen() || !it.attached));
                            case Action.Revert _ -> isDrained(host);
                            case Action.Flush _, Action.CopyBack _ -> !stalls(host, _ -> true);
                            case Action.FlushMembers it ->
                                host.requests.stream().noneMatch(MemberWorkload.Request::isInFlight)
                                        && !stalls(host, it.sessions()::contains);
                            case Action.Attach it ->
                                sessions(host, session -> session.id.equals(it.session()) && session.stalls())
                                        .isEmpty();
                            default -> true;
                        });
    }

    private static boolean isDrained(MemberHost host) {
        return host.requests.stream().allMatch(MemberWorkload.Request::isResync);
    }

    private static boolean stalls(MemberHost host, Predicate<Nonce> sessions) {
        return host.sessions.stream().anyMatch(it -> it.isOpen() && it.stalls() && sessions.test(it.id));
    }

    private void store(MemberHost host, Action.Store store) {
        host.rebaseBitmap(store.lastSynced());
        if (beginStore(host, store)) {
            host.stored = Optional.of(store.record());
            host.enrolment = store.enrolment();
            host.enrolment.flatMap(Enrolment::membership).ifPresent(world.reverts::stored);
            world.invariants.stored(host, store.record());
            step(host, new Event.Stored(store.ticket(), store.record()));
        }
    }

    /// Flushes every disk. With members, only the local one can fail the action.
    private void flushAll(MemberHost host, long ticket) {
        if (host.up().hasMembers()) {
            sessions(host, SimulatedSession::isOpen).forEach(SimulatedSession::flush);
            flush(host, ticket, Set.of());
        } else {
            flush(host, ticket, host.up().sessions().keySet());
        }
    }

    private void flush(MemberHost host, long ticket, Set<Nonce> sessions) {
        if (!host.drive.flush()) {
            fail(host, ticket, FailureSource.LOCAL);
        } else if (sessions(host, it -> sessions.contains(it.id) && it.flush()).size() < sessions.size()) {
            fail(host, ticket, FailureSource.REMOTE);
        } else {
            step(host, new Event.Done(ticket));
        }
    }

    private void fail(MemberHost host, long ticket, FailureSource source) {
        step(host, new Event.Failed(ticket, source, "a flush failed"));
    }

    /// Copies the secondary's disk to the primary of a pair.
    private void copyBack(MemberHost host, long ticket) {
        List<SimulatedSession> sources = sessions(host, it -> it.isOpen() && it.isAdmitted());
        if (sources.isEmpty()) {
            fail(host, ticket, FailureSource.LOCAL);
            return;
        }
        for (int block = 0; block < Host.BLOCKS; block++) {
            host.put(block, sources.getFirst().member.disk[block]);
        }
        flushAll(host, ticket);
    }
}
