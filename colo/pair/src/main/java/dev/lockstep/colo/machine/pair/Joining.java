package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.JoinDecision;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.FillRule;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Stamps;
import dev.lockstep.colo.machine.pair.PairOperation.Joining.Plan;
import dev.lockstep.colo.machine.pair.PairOperation.Joining.Purpose;
import dev.lockstep.colo.machine.pair.PairOperation.Joining.Stage;
import dev.lockstep.colo.machine.pair.PairState.JoinRejection;
import java.util.Optional;

/// Begins a session, on the primary's side.
///
/// The secondary stores its record first and the primary after the secondary has accepted, so a rejected
/// join changes neither. Unless the pair resumes, the session has a new generation. A join is a
/// checkpoint: its epoch is higher than any that either node has had.
///
/// The secondary can restart or find its disk damaged between its answer to the query and the join, which was decided
/// on that answer. The join therefore quotes the answer's ID, and the secondary rejects it if its own has changed. The
/// secondary also repeats [JoinDecision] with the record that it has by then.
///
/// The reply to a join can be lost after the secondary has stored it. After a join for a resync, the secondary is
/// then inconsistent, and any later resync may overwrite it. After `--sync none` it holds a history that would
/// seem newer than the primary's, so a starting primary stores that history too before it exits: see
/// [Stage#DOUBTING].
final class Joining {
    private Joining() {}

    /// Begins a join that overwrites nothing that only the peer has.
    static void begin(PairTransition t, Purpose purpose, Requester requester, SyncMode sync) {
        begin(t, purpose, requester, sync, /* force= */ false);
    }

    static void begin(PairTransition t, Purpose purpose, Requester requester, SyncMode sync, boolean force) {
        t.node.endOutdateNotice();
        Plan plan = new Plan(purpose, requester, sync, force, t.random());
        Message.Query query = Message.Query.BEFORE_JOIN;
        t.await(new PairOperation.Joining(
                Stage.QUERYING,
                t.send(hasConsent(t, plan) ? query : query.comparing(t.node.content)),
                plan,
                Optional.empty(),
                Optional.empty(),
                /* copiesBack= */ false));
    }

    /// Whether [FillRule] does not apply. `--sync none` confirms that the disks are equal, which a blank one disproves.
    private static boolean hasConsent(PairTransition t, Plan plan) {
        return plan.force() || (plan.sync() == SyncMode.NONE && !t.node.content.looksBlank());
    }

    /// Advances a join, and returns whether the event belonged to it.
    static boolean handle(PairTransition t, Event event) {
        if (!(t.node.operation instanceof PairOperation.Joining operation) || !event.ends(operation.ticket())) {
            return false;
        }
        switch (event) {
            case Event.Replied(long _, Message.Known known)
            when operation.stage() == Stage.QUERYING -> decide(t, operation, known);
            case Event.Replied(long _, Message.Joined joined)
            when operation.stage() == Stage.JOINING -> attach(t, operation, joined.session());
            case Event.Replied replied ->
                abandon(t, operation, "the secondary sent an unexpected reply: " + replied.reply());
            case Event.Refused refused -> refused(t, operation, refused.refusal());
            case Event.Unreachable unreachable -> unreachable(t, operation, unreachable.reason());
            case Event.Failed failed -> abandon(t, operation, failed.reason());
            default -> advance(t, operation);
        }
        return true;
    }

    private static void decide(PairTransition t, PairOperation.Joining operation, Message.Known known) {
        Plan plan = operation.plan();
        boolean force = plan.force() || known.allowOverwrite();
        SyncMode sync = plan.sync();
        JoinDecision decision = JoinDecision.decide(t.node.record, known.record(), sync, force);
        boolean resyncsInstead = switch (decision) {
            case JoinDecision.Refuse _ -> mayResyncAtStart(t, plan, known);
            case JoinDecision.Resume _ -> t.node.hasGrownSinceStop();
            default -> false;
        };
        if (resyncsInstead) {
            sync = SyncMode.FULL;
            decision = JoinDecision.decide(t.node.record, known.record(), sync, force);
        }
        Optional<String> refusal = obstacle(t, plan.purpose(), sync, force, known, decision);
        if (refusal.isPresent()) {
            abandon(t, operation, refusal.get());
            return;
        }
        if (!hasConsent(t, plan) && awaitsProof(t, operation, known)) {
            return;
        }
        learn(t, known.details());
        Optional<Nonce> lastSynced = t.node.lastSynced.filter(_ -> !plan.force() && differsOnlyInBitmap(t, known));
        boolean starts = plan.purpose() == Purpose.START || plan.purpose() == Purpose.RESUME;
        t.node.recoverySession = Optional.of(plan.session())
                .filter(_ -> starts && lastSynced.isPresent() && CrashRecovery.mayLackWritesOf(t, known));
        boolean resyncsAtStart = starts && sync == SyncMode.FULL;
        boolean mayDifferAnywhere = t.node.tampered || CrashRecovery.isCopyBackUnfinished(t, known);
        boolean replacesWholeDisk = mayDifferAnywhere && t.node.knowsDisk() && !force;
        boolean knowsWhatToCopy = lastSynced.isPresent() || replacesWholeDisk;
        boolean copiesBack = resyncsAtStart && knowsWhatToCopy && CrashRecovery.copiesBack(t, known);
        Identity identity = plan.purpose() == Purpose.TAKEOVER
                ? t.record().identity()
                : nextIdentity(t, decision, plan.sync(), known, copiesBack);
        Message.Join join = new Message.Join(
                plan.session(),
                known.incarnation(),
                t.node.record,
                sync,
                force || known.content() == DiskContent.EXPENDABLE,
                identity,
                Optional.empty(),
                Optional.empty());
        t.peer.confirmedNanos = t.nanos;
        t.await(new PairOperation.Joining(
                Stage.JOINING, t.send(join), plan, Optional.of(join), lastSynced, copiesBack));
    }

    /// Ends a join that [FillRule] does not allow, and returns whether it has. A primary that is starting would exit,
    /// so it asks again until the peer's disk has been read.
    private static boolean awaitsProof(PairTransition t, PairOperation.Joining operation, Message.Known known) {
        Plan plan = operation.plan();
        boolean isStarting = plan.purpose() == Purpose.START;
        Optional<String> obstacle =
                FillRule.obstacle(t.node, t.peer, known, isStarting ? FillRule.OPTION_REMEDY : FillRule.RESYNC_REMEDY);
        if (obstacle.isPresent() && isStarting && known.content().isPending()) {
            t.report(obstacle.get());
            begin(t, plan.purpose(), plan.requester(), plan.sync());
        } else {
            obstacle.ifPresent(reason -> abandon(t, operation, reason));
        }
        return obstacle.isPresent();
    }

    /// Whether a primary may resynchronise at its start: after its disk has grown, or after a crash if it reconnects
    /// automatically. A disk that is new, or was restored to an older state, is copied only on an operator's order.
    private static boolean mayResyncAtStart(PairTransition t, Plan plan, Message.Known known) {
        boolean startsOrResizes = plan.purpose() == Purpose.START || plan.purpose() == Purpose.RESIZE;
        if (!startsOrResizes || plan.sync() != SyncMode.UNSPECIFIED) {
            return false;
        }
        boolean needsNoOrder = t.settings.rejoins() || t.node.hasGrownSinceStop();
        boolean isValidSource =
                t.node.knowsDisk() && t.node.record.isPresent() && !StartDecision.isBehind(t.record(), known.record());
        return needsNoOrder && isValidSource;
    }

    private static Optional<String> obstacle(
            PairTransition t,
            Purpose purpose,
            SyncMode sync,
            boolean force,
            Message.Known known,
            JoinDecision decision) {
        ModeChoice theirs = known.details().mode();
        if (!t.settings.mode().isCompatibleWith(theirs)) {
            return Optional.of("this node runs in %s mode and its peer in %s mode; give both the same --mode"
                    .formatted(t.settings.mode().mode().label(), theirs.mode().label()));
        }
        if (t.node.diskFailure.isPresent()) {
            return t.node.error();
        }
        if (purpose == Purpose.TAKEOVER) {
            return hasJustLeft(t, known)
                    ? Optional.empty()
                    : Optional.of("the former primary has changed since the switchover");
        }
        if (!force && CrashRecovery.wasRestored(t, known)) {
            return Optional.of(CrashRecovery.RESTORED);
        }
        if (!force && leavesAnotherClaim(t, sync, known.record())) {
            return Optional.of("the arbiter may promote another disk in place of this one; pass --sync full with the"
                    + " secondary that this disk had, or --force if there is no other");
        }
        if (!(decision instanceof JoinDecision.Refuse refuse)) {
            return Optional.empty();
        }
        t.node.splitBrain = refuse.splitBrain();
        boolean unknown = t.settings.rejoins() && t.node.record.isPresent() && !t.node.knowsDisk();
        return Optional.of(unknown ? refuse.reason() + "; " + PairAdvice.UNKNOWN_DISK : refuse.reason());
    }

    /// Whether the peer is the primary that this node has just taken over from, unchanged.
    private static boolean hasJustLeft(PairTransition t, Message.Known known) {
        return known.sameDisk()
                && known.record()
                        .filter(it -> hasLeftCleanly(it)
                                && it.epoch() + 1 == t.record().epoch())
                        .filter(it -> it.identity()
                                .generation()
                                .equals(t.record().identity().ancestors().getFirst()))
                        .isPresent();
    }

    /// Whether a record is that of a primary that has ended its session cleanly.
    private static boolean hasLeftCleanly(DurableRecord record) {
        return record.standing() == Standing.PAIRED && !record.open();
    }

    private static void learn(PairTransition t, Message.Details details) {
        Stamps.forget(t.peer);
        t.peer.heartbeatTimeoutNanos = details.heartbeatTimeoutNanos();
        t.node.learnOwner(details.owner());
        if (t.settings.mode().source() == ModeChoice.Source.PEER) {
            t.node.mode = details.mode().mode();
        }
    }

    private static Identity nextIdentity(
            PairTransition t, JoinDecision decision, SyncMode sync, Message.Known known, boolean copiesBack) {
        // A resync that begins again keeps its epoch, so that failed joins do not make the primary seem behind.
        long theirs = known.record()
                .map(it -> it.epoch() - (sync == SyncMode.FULL && it.standing() == Standing.INCONSISTENT ? 1 : 0))
                .orElse(0L);
        Identity identity = decision instanceof JoinDecision.Resume
                ? t.record().identity()
                : t.branch(copiesBack ? CrashRecovery.markCopyBack(t.random()) : t.random());
        return identity.at(1 + Math.max(t.node.epoch(), theirs));
    }

    /// Whether a third disk could still claim the history that this node would give up by joining. A peer
    /// that is resynchronised gives up its own claim to that history, but no other disk does.
    private static boolean leavesAnotherClaim(PairTransition t, SyncMode sync, Optional<DurableRecord> theirs) {
        if (!t.settings.arbitrated() || t.node.record.isEmpty()) {
            return false;
        }
        // After a switchover whose join failed, the generation is new and no other disk has it.
        boolean isOwnPeer = theirs.map(DurableRecord::identity)
                .filter(it ->
                        it.contains(t.record().identity()) || t.node.lastSynced.equals(Optional.of(it.generation())))
                .isPresent();
        return sync == SyncMode.NONE || (t.sharesHistory() && !isOwnPeer);
    }

    /// Whether the disks differ only in what the write-intent bitmaps of the two nodes record.
    private static boolean differsOnlyInBitmap(PairTransition t, Message.Known known) {
        boolean peerKnowsDisk = known.sameDisk() && known.record().isPresent();
        boolean eitherMissedWrites =
                Lineage.isBehind(Stamps.of(known), t.node.stamp) || Lineage.isBehind(t.node.stamp, Stamps.of(known));
        if (t.node.lastSynced.isEmpty() || !peerKnowsDisk || eitherMissedWrites) {
            return false;
        }
        DurableRecord theirs = known.record().get();
        return wasSecondary(t, t.node.lastSynced.get(), theirs)
                || wasSecondary(t, t.node.lastSynced.get().inverted(), theirs)
                || CrashRecovery.isCopyBackUnfinished(t, known)
                || known.diverged()
                        .filter(it -> wasPrimary(t, it.lastSynced(), theirs))
                        .isPresent();
    }

    /// Whether the peer is the secondary that was last in sync, an unfinished resync of it, or a former
    /// primary that stopped cleanly. A host that was restored to an older state has a lower epoch.
    private static boolean wasSecondary(PairTransition t, Nonce lastSynced, DurableRecord theirs) {
        // The outdated peer of a promoted node is its former primary, which has writes of its own.
        boolean demoted = theirs.standing() == Standing.STALE
                && theirs.open()
                && t.record().standing() == Standing.PROMOTED;
        boolean hasNoOwnWrites = (theirs.role() == Role.SECONDARY && !demoted) || hasLeftCleanly(theirs);
        boolean isCoveredByBitmap = t.record()
                .identity()
                .containsSince(lastSynced, theirs.identity().generation());
        return hasNoOwnWrites
                && isCoveredByBitmap
                && theirs.epoch() >= t.record().epoch();
    }

    /// Whether the peer is the primary that this node replicated until it was promoted.
    private static boolean wasPrimary(PairTransition t, Nonce theirLastSynced, DurableRecord theirs) {
        long epochsAhead = t.record().epoch() - theirs.epoch();
        boolean wasJustDemoted = theirs.standing() == Standing.STALE && epochsAhead <= 1;
        if (theirs.role() != Role.PRIMARY && !wasJustDemoted) {
            return false;
        }
        return epochsAhead >= 0 && theirs.identity().containsSince(theirLastSynced, t.node.lastSynced.orElseThrow());
    }

    private static void attach(PairTransition t, PairOperation.Joining operation, Nonce session) {
        if (t.node.role == Role.SECONDARY) {
            t.changeRole(Role.PRIMARY, RoleChange.START, "this node was the primary when the pair was stopped");
            t.act(new Action.DropBuffers());
            t.act(new Action.ShutGuest());
        }
        t.node.beginSessionAsPrimary(session, operation.lastSynced(), t.nanos);
        if (!trustsOperator(operation)) {
            announceHold(t);
        }
        t.await(operation.at(Stage.ATTACHING, t.start(ticket -> new Action.Attach(ticket, Member.PEER, session))));
    }

    /// Whether a join makes the secondary promotable because the operator has confirmed that the disks are equal.
    ///
    /// Until this node has stored such a join, it may crash and restart with a record that lets it serve alone. A
    /// secondary that relied on held writes could then be promoted without force, so the hold is announced only
    /// after the store.
    private static boolean trustsOperator(PairOperation.Joining operation) {
        return operation.plan().purpose() == Purpose.START && operation.plan().sync() == SyncMode.NONE;
    }

    /// Notifies the secondary if writes will wait for it. Without that notice, a failover only needs force.
    private static void announceHold(PairTransition t) {
        if (!t.settings.arbitrated() && PeerLoss.holdsOnSilence(t.node)) {
            long _ = t.send(new Message.WillHold(t.peer.session.orElseThrow()));
        }
    }

    private static void advance(PairTransition t, PairOperation.Joining operation) {
        boolean full = operation.join().orElseThrow().sync() == SyncMode.FULL;
        switch (operation.stage()) {
            case ATTACHING, COPYING_BACK -> {
                if (operation.stage() == Stage.ATTACHING && operation.copiesBack()) {
                    if (operation.lastSynced().isEmpty()) {
                        t.act(new Action.InvalidatePeer());
                    }
                    t.await(operation.at(Stage.COPYING_BACK, t.start(Action.CopyBack::new)));
                    return;
                }
                long ticket = full
                        ? storeResync(t, record(t, operation, Standing.ALONE))
                        : t.storeInSync(record(t, operation, Standing.PAIRED));
                t.await(operation.at(Stage.STORING, ticket));
            }
            case STORING -> {
                if (full && t.node.diskFailure.isPresent()) {
                    abandon(t, operation, t.node.error().orElseThrow());
                    return;
                }
                if (trustsOperator(operation)) {
                    announceHold(t);
                }
                boolean partial = operation.lastSynced().isPresent();
                t.become(
                        full ? State.SYNCING : State.RUNNING,
                        !full ? "connected" : partial ? "partial resync" : "full resync");
                t.act(new Action.OpenGuest());
                if (full) {
                    t.act(new Action.StartCopy(t.peer.session.orElseThrow(), Optional.empty()));
                }
                t.idle();
                t.accept(operation.requester());
                if (operation.plan().purpose() == Purpose.START) {
                    t.act(new Action.Ready());
                }
            }
            case DOUBTING -> abandon(t, operation, t.node.error.orElseThrow());
            case QUERYING, JOINING -> {}
        }
    }

    /// Stores that a resync begins. From here on the bitmap refers to this peer, so an interrupted resync resumes.
    private static long storeResync(PairTransition t, DurableRecord record) {
        if (t.node.lastSynced.isEmpty()) {
            t.act(new Action.InvalidatePeer());
        }
        t.node.lastSynced = Optional.of(record.identity().generation().inverted());
        return t.store(record);
    }

    private static DurableRecord record(PairTransition t, PairOperation.Joining operation, Standing standing) {
        return new DurableRecord(
                standing, operation.join().orElseThrow().identity(), true, t.settings.volatileBuffers());
    }

    private static void refused(PairTransition t, PairOperation.Joining operation, Refusal refusal) {
        if (operation.plan().purpose() != Purpose.RESYNC || !PrimarySide.yieldsTo(t, refusal)) {
            abandon(t, operation, refusal.reason());
        }
    }

    private static void unreachable(PairTransition t, PairOperation.Joining operation, String reason) {
        Plan plan = operation.plan();
        boolean starting = plan.purpose() == Purpose.START;
        boolean foundNoPeer = operation.stage() == Stage.QUERYING && plan.sync() == SyncMode.UNSPECIFIED;
        if (starting && foundNoPeer && mayServeAlone(t, plan.force())) {
            t.act(new Action.Ready());
            PrimarySide.goAlone(
                    t, "serving alone: " + reason, plan.force() ? Claim.Terms.IN_ANY_CASE : Claim.Terms.UNLESS_TAKEN);
        } else if (operation.stage() == Stage.JOINING && trustsOperator(operation)) {
            // The secondary may hold the new history by now.
            t.noteError(reason);
            t.node.lastSynced = operation.lastSynced();
            t.await(operation.at(Stage.DOUBTING, t.store(record(t, operation, Standing.PAIRED))));
        } else {
            abandon(t, operation, reason);
            t.node.joinRejection = Optional.empty();
        }
    }

    private static boolean mayServeAlone(PairTransition t, boolean force) {
        StoredState stored = new StoredState(t.node.record, t.node.diskIdentity, t.node.lastSynced);
        return (force || !t.node.content.looksBlank())
                && StartDecision.decide(stored, Optional.of(Role.PRIMARY), force) instanceof StartDecision.Join join
                && join.alone();
    }

    /// Ends a join that has failed.
    static void abandon(PairTransition t, PairOperation.Joining operation, String reason) {
        boolean accepted = t.peer.session.isPresent();
        if (accepted) {
            PrimarySide.dropRemote(t, reason);
        }
        t.abort(reason);
        switch (operation.plan().purpose()) {
            case START -> t.act(new Action.Exit(Optional.of(reason)));
            case RESYNC -> {
                if (operation.requester().equals(Requester.SELF)) {
                    t.report(reason);
                }
                boolean seeksPeer = t.record().standing() == Standing.ALONE || t.settings.rejoins();
                if (seeksPeer && !accepted) {
                    t.node.trackOutdateNotice(PeerState.Attempt.waiting(t.nanos));
                }
            }
            case RESUME, TAKEOVER, RESIZE -> {
                t.node.resumeFailed = true;
                if (accepted && operation.copiesBack() && t.sharesHistory()) {
                    // This disk may still lack acknowledged writes, so the node negotiates its role again.
                    Demotion.demote(t, RoleChange.START, reason);
                } else if (t.node.role == Role.PRIMARY) {
                    t.noteError(reason);
                    PrimarySide.continueOrHold(t, reason);
                } else {
                    long firstNanos =
                            t.node.joinRejection.map(JoinRejection::firstNanos).orElse(t.nanos);
                    t.node.joinRejection = Optional.of(new JoinRejection(firstNanos, t.nanos, reason));
                }
            }
        }
    }
}
