package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.LocalFailure;
import dev.lockstep.colo.machine.core.LossMarking;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.core.Transition;
import dev.lockstep.colo.machine.pair.PairState.Guest;
import java.util.Optional;

/// A step of a pair's node. It passes each event to the class of one operation, or else to the side of its role.
public final class PairTransition extends Transition<PairState> {
    public PairTransition(PairState before, StepInput input) {
        super(before.copy(), input);
    }

    RolePolicy policy() {
        return node.policy();
    }

    /// Takes the first step.
    ///
    /// @param sync what `colo primary` was told about the two disks
    public void start(StartDecision decision, SyncMode sync, boolean force) {
        if (node.tampered) {
            warn(
                    "a disk was added, removed or possibly modified while this node was down; all blocks are compared with the peer's");
        }
        switch (decision) {
            case StartDecision.Follow _ -> startSecondary(force);
            case StartDecision.ServeOn _ -> startPromoted();
            default -> Joining.begin(this, PairOperation.Joining.Purpose.START, Requester.SELF, sync, force);
        }
    }

    private void startSecondary(boolean force) {
        node.hasPreSyncSnapshot = node.record
                .filter(it -> it.standing() == Standing.INCONSISTENT && !it.volatileBuffers())
                .isPresent();
        SecondarySession.start(this, force);
        if (node.wasPrimary()) {
            policy().startFormerPrimary(this);
        }
        ready();
        policy().awaitPrimary(this);
    }

    private void startPromoted() {
        if (node.forwardsClients()) {
            LossMarking.resumeAlone(this);
        }
        if (node.state == State.FAILING_OVER) {
            Promotion.commit(this, Requester.SELF);
            ready();
        } else {
            // A crash may have come between the record and the release of the buffers.
            act(new Action.DropBuffers());
            policy().resumeAlone(this);
        }
    }

    @Override
    public void clientsChanged(Event.Clients clients) {
        super.clientsChanged(clients);
        if (clients.present() && node.role == Role.SECONDARY && node.guest == Guest.NONE) {
            node.guest = Guest.CONNECTED;
        } else if (!clients.present() && node.guest == Guest.CONNECTED) {
            node.guest = clients.wereCutOff() ? Guest.CUT_OFF : Guest.NONE;
        }
    }

    @Override
    public void handle(Event event) {
        if (!StandbyGuest.handle(this, event)
                && !policy().handle(this, event)
                && !PairDemotion.handle(this, event)
                && !Promotion.handle(this, event)
                && !Joining.handle(this, event)
                && !Leaving.handle(this, event)) {
            switch (node.role) {
                case PRIMARY -> PrimarySide.handle(this, event);
                case SECONDARY -> SecondarySide.handle(this, event);
            }
        }
    }

    @Override
    public boolean proceedsAfter(Event event) {
        return true;
    }

    @Override
    public void proceed(Event event) {
        switch (node.role) {
            case PRIMARY -> markLoss(event);
            case SECONDARY -> SecondarySide.leaveAfterLostWrites(this);
        }
    }

    /// Begins a marked generation when a primary's disk works again. A session that began while the write-back failed
    /// has an unmarked one, so it ends.
    private void markLoss(Event event) {
        if (!(event instanceof Event.Clock)
                || node.unmarkedLoss == WriteLoss.NONE
                || !node.forwardsClients()
                || !node.isIdle()
                || node.diskFailure.isPresent()
                || !hasRandom()) {
            return;
        }
        if (peer.session.isPresent()) {
            PrimarySide.lost(this, "a write-back of the local disk failed while the session began");
        } else if (node.state == State.DEGRADED && !sharesHistory()) {
            LossMarking.branch(this);
        }
    }

    @Override
    protected void primaryDiskFailed(String reason) {
        if (!handsOver(reason) && node.state == State.SYNCING) {
            PrimarySide.lost(this, reason);
        }
    }

    @Override
    protected void stateFileFailed(String reason) {
        if (node.operation instanceof PairOperation.Joining join
                && join.plan().purpose() == PairOperation.Joining.Purpose.START) {
            Joining.abandon(this, join, reason);
        } else {
            var _ = handsOver(reason);
            fail(reason);
        }
    }

    /// Hands the role over if the secondary has every acknowledged write, and returns whether it has. That also holds
    /// while the primary stores the clean end of the session for a switchover or a resize, and neither node serves.
    private boolean handsOver(String reason) {
        boolean possible = node.hasSuccessor()
                || (node.operation instanceof PairOperation.Leaving leaving
                        && leaving.stage() == PairOperation.Leaving.Stage.STORING
                        && !leaving.stopsPrimary());
        if (possible) {
            warn(reason + LocalFailure.HANDING_OVER);
            policy().handOver(this, reason);
        }
        return possible;
    }

    @Override
    protected void fail(String reason) {
        if (node.operation instanceof PairOperation.Negotiating) {
            act(new Action.Ready());
        }
        abort(reason);
        StandbyGuest.discard(this, reason);
        LocalFailure.fail(this, reason);
        node.endOutdateNotice();
    }

    @Override
    protected void endSessions(String reason) {
        if (peer.session.isPresent()) {
            PrimarySide.endSession(this, reason);
        }
    }

    @Override
    protected void secondaryFailed(PeerState secondary, String reason) {
        // The session that a leaving primary has ended needs no owner.
        if (!(node.operation instanceof PairOperation.Leaving)) {
            PrimarySide.lost(this, reason);
        }
    }

    @Override
    protected void change(State next, String reason, boolean alarming) {
        if (next != node.state && !node.state.mayBecome(next)) {
            throw new IllegalStateException("%s may not become %s (%s)".formatted(node.state, next, reason));
        }
        super.change(next, reason, alarming);
    }

    @Override
    public void changeRole(Role role, RoleChange cause, String reason) {
        node.guestsBlocked = role == Role.SECONDARY;
        // The guest of a former primary may still be running.
        node.standby = role == Role.SECONDARY && settings.supervised() ? Standby.DISCARDED : Standby.NONE;
        node.guest = Guest.NONE;
        node.guestWrote = false;
        node.hasPreSyncSnapshot = false;
        node.endOutdateNotice();
        node.resumeFailed = false;
        node.joinRejection = Optional.empty();
        node.takeOverRefused = false;
        super.changeRole(role, cause, reason);
    }

    /// Whether the peer may hold this node's history too, and be promoted from it.
    boolean sharesHistory() {
        return node.record.filter(DurableRecord::isShared).isPresent();
    }

    /// Whether a generation is that of this node's record.
    boolean isOwnGeneration(Nonce generation) {
        return record().identity().generation().equals(generation);
    }

    /// Asks the arbiter whether this node may continue alone from its record.
    long claim(Claim.Terms terms) {
        return start(ticket -> new Action.AskArbiter(
                ticket, new Claim(record().identity(), record().role(), terms, Optional.of(node.id))));
    }

    /// Starts to store the record of a primary whose secondary holds everything.
    long storeInSync(DurableRecord next) {
        node.lastSynced = Optional.of(next.identity().generation());
        return store(next);
    }

    /// In the other modes, the epoch of each checkpoint shows how recent a disk is.
    @Override
    protected boolean receivesStamps(PeerState secondary) {
        return node.state == State.RUNNING && node.mode == Mode.SYNC && node.isIdle() && secondary.session.isPresent();
    }

    @Override
    protected boolean mayAdvanceStamp() {
        return receivesStamps(peer);
    }
}
