package dev.lockstep.colo.machine;

import java.util.Optional;

/// The entry points of the state machine. All are pure functions.
///
/// @hidden
public final class Machine {
    private Machine() {}

    /// Returns the first step of a node.
    ///
    /// @param decision the outcome of [StartDecision#decide], which is not a refusal
    /// @param sync what `colo primary` was told about the two disks
    /// @param incarnation a random number that identifies the process
    public static Step start(
            StartDecision decision,
            Settings settings,
            StoredState stored,
            SyncMode sync,
            boolean force,
            Nonce incarnation,
            StepInput input) {
        if (stored.enrolment().flatMap(Enrolment::membership).isPresent()
                || settings.members().self().isPresent()) {
            // Only the membership record makes a member the primary.
            State state = decision instanceof StartDecision.Follow follow ? follow.state() : State.WAITING;
            Transition t = new Transition(
                    new ReplicaState(settings, incarnation, Role.SECONDARY, state, stored, input.nanos()), input);
            MembershipUpdates.listMembers(t);
            startSecondary(t, force);
            return t.end();
        }
        Role role = decision instanceof StartDecision.Follow ? Role.SECONDARY : Role.PRIMARY;
        State state = switch (decision) {
            case StartDecision.Follow follow -> follow.state();
            case StartDecision.ServeOn serveOn -> serveOn.state();
            case StartDecision.Join _ -> State.WAITING;
            case StartDecision.Refuse refuse -> throw new IllegalArgumentException(refuse.reason());
        };
        Transition t =
                new Transition(new ReplicaState(settings, incarnation, role, state, stored, input.nanos()), input);
        switch (decision) {
            case StartDecision.Follow _ -> startSecondary(t, force);
            case StartDecision.ServeOn _ -> startPromoted(t);
            default -> Joining.begin(t, Operation.Joining.Purpose.START, Requester.SELF, sync, force);
        }
        return t.end();
    }

    private static void startSecondary(Transition t, boolean force) {
        Optional<DurableRecord> stored = t.node.record;
        t.node.allowOverwrite = force;
        t.node.restarted = stored.map(DurableRecord::open).orElse(false);
        t.node.hasPreSyncSnapshot = stored.filter(it -> it.standing() == Standing.INCONSISTENT && !it.volatileBuffers())
                .isPresent();
        if (stored.filter(it -> it.role() == Role.PRIMARY).isPresent()) {
            t.policy().startFormerPrimary(t);
        }
        t.ready();
        t.policy().awaitPrimary(t);
    }

    private static void startPromoted(Transition t) {
        if (t.node.forwardsClients()) {
            LossMarking.resumeAlone(t);
        }
        if (t.node.state == State.FAILING_OVER) {
            Promotion.commit(t);
            t.ready();
        } else {
            // A crash may have come between the record and the release of the buffers.
            t.act(new Action.DropBuffers());
            t.policy().resumeAlone(t);
        }
    }

    /// Returns the next state and the actions for an event.
    public static Step step(ReplicaState node, Event event, StepInput input) {
        Transition t = new Transition(node, input);
        handle(t, event);
        if (t.node.hasMembers() && (event instanceof Event.Heard || event instanceof Event.Confirmed)) {
            // A heartbeat begins nothing, and the next clock event follows within its interval.
            return t.end();
        }
        // Each deferred event is handled once: a stop that waits for the primary to leave is deferred again.
        for (int left = t.node.deferred.size(); left > 0 && t.node.isIdle(); left--) {
            handle(t, t.takeDeferred());
        }
        if (t.node.hasMembers()) {
            MemberPrimary.proceed(t);
        } else if (event instanceof Event.Clock) {
            LossMarking.afterClock(t);
        }
        VolumeOwnership.replicate(t);
        return t.end();
    }

    private static void handle(Transition t, Event event) {
        if (event instanceof Event.Stored stored) {
            t.node.durable = Optional.of(stored.record());
            VolumeOwnership.stored(t.node, stored.ticket());
            t.node.recording.stored(stored.ticket());
        }
        if (event instanceof Event.Clients(boolean present)) {
            t.node.hasClients = present;
            t.node.hadGuest |= present && t.node.role == Role.SECONDARY;
        } else if (event instanceof Event.ReturnPathTested test) {
            ReturnPath.tested(t, test);
        } else if (t.node.state == State.FAILED) {
            rejectAsFailed(t, event);
        } else if (event instanceof Event.Failed failed && failed.source() == Event.FailureSource.STATE_FILE) {
            LocalFailure.stateFileFailed(t, failed.reason());
        } else if (!LocalFailure.handle(t, event)
                && !VolumeOwnership.handle(t, event)
                && !StandbyGuest.handle(t, event)
                && !t.policy().handle(t, event)
                && !Demotion.handle(t, event)
                && !Promotion.handle(t, event)
                && !Joining.handle(t, event)
                && !Leaving.handle(t, event)) {
            switch (t.node.role) {
                case PRIMARY -> PrimarySide.handle(t, event);
                case SECONDARY -> SecondarySide.handle(t, event);
            }
        }
    }

    private static void rejectAsFailed(Transition t, Event event) {
        String reason = "this node has failed: " + t.node.error.orElseThrow();
        switch (event) {
            case Event.OperatorCommand(long request, Order.Quit _) -> {
                t.accept(new Requester.Operator(request));
                t.act(new Action.Exit(Optional.of(reason)));
            }
            case Event.OperatorCommand command -> t.reject(new Requester.Operator(command.request()), reason);
            case Event.PeerRequest request ->
                t.reject(new Requester.Peer(request.call()), new Refusal(Refusal.Code.DISK_FAILED, reason));
            default -> {}
        }
    }

    /// Whether an event is the outcome of the long action or the call with this ticket.
    static boolean ends(long ticket, Event event) {
        return ticket != 0
                && switch (event) {
                    case Event.Done done -> done.ticket() == ticket;
                    case Event.Stored stored -> stored.ticket() == ticket;
                    case Event.Failed failed -> failed.ticket() == ticket;
                    case Event.MembershipReplaced replaced -> replaced.ticket() == ticket;
                    case Event.Replied replied -> replied.call() == ticket;
                    case Event.Refused refused -> refused.call() == ticket;
                    case Event.Unreachable unreachable -> unreachable.call() == ticket;
                    default -> false;
                };
    }

    /// Returns why a long action or a call failed; empty if the event reports success.
    static Optional<String> failure(Event outcome) {
        return switch (outcome) {
            case Event.Failed failed -> Optional.of(failed.reason());
            case Event.Refused refused -> Optional.of(refused.refusal().reason());
            case Event.Unreachable unreachable -> Optional.of(unreachable.reason());
            default -> Optional.empty();
        };
    }
}
