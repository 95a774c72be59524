package dev.lockstep.colo.machine.entry;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.core.LocalFailure;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.ReturnPath;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.core.Stamps;
import dev.lockstep.colo.machine.core.Transition;
import dev.lockstep.colo.machine.core.VolumeOwnership;
import dev.lockstep.colo.machine.members.MemberState;
import dev.lockstep.colo.machine.members.MemberTransition;
import dev.lockstep.colo.machine.pair.PairState;
import dev.lockstep.colo.machine.pair.PairTransition;
import java.util.Optional;
import java.util.stream.Stream;

/// The entry points of the state machine. All are pure functions.
public final class Machine {
    private Machine() {}

    /// Whether the image of a crashed node was changed too late for a client's write.
    public static boolean mayBeTampered(StoredState stored) {
        return Stamps.mayBeTampered(stored);
    }

    /// Chooses the protocol of a node, and returns its first step.
    ///
    /// @param decision the outcome of [StartDecision#decide], which is not a refusal
    /// @param sync what `colo primary` was told about the two disks
    /// @param incarnation a random number that identifies the process
    /// @param downNanos for how long a member has certainly not been running
    public static Step start(
            StartDecision decision,
            Settings settings,
            StoredState stored,
            SyncMode sync,
            boolean force,
            Nonce incarnation,
            StepInput input,
            long downNanos) {
        if (stored.enrolment().flatMap(Enrolment::membership).isPresent()
                || settings.members().self().isPresent()) {
            MemberTransition t = new MemberTransition(
                    new MemberState(decision, settings, stored, incarnation, input.nanos()), input);
            t.start(force, downNanos);
            return t.end();
        }
        PairTransition t =
                new PairTransition(PairState.starting(decision, settings, stored, incarnation, input.nanos()), input);
        t.start(decision, sync, force);
        return t.end();
    }

    /// Returns the next state and the actions for an event.
    public static Step step(ReplicaState node, Event event, StepInput input) {
        Transition<?> t = handle(
                node instanceof MemberState member
                        ? new MemberTransition(member, input)
                        : new PairTransition((PairState) node, input),
                event);
        if (t.proceedsAfter(event)) {
            // Each deferred event is handled once: a stop that waits for the primary to leave is deferred again.
            for (int left = t.node.deferred.size(); left > 0 && t.node.isIdle(); left--) {
                t = handle(t, t.takeDeferred());
            }
            t.proceed(event);
            VolumeOwnership.replicate(t);
            Stamps.proceed(t);
            SecondarySession.confirm(t, event);
        }
        return t.end();
    }

    /// Handles an event, and returns the step that continues.
    private static Transition<?> handle(Transition<?> t, Event event) {
        if (event instanceof Event.Stored stored) {
            t.node.stored(stored);
        }
        if (event instanceof Event.Clients clients) {
            t.clientsChanged(clients);
        } else if (event instanceof Event.Checked(DiskContent content)) {
            t.node.content = t.node.content == DiskContent.CHECKING ? content : t.node.content;
        } else if (event instanceof Event.ReturnPathTested test) {
            ReturnPath.tested(t, test);
        } else if (t.node.state == State.FAILED) {
            rejectAsFailed(t, event);
        } else if (!LocalFailure.handle(t, event) && !VolumeOwnership.handle(t, event) && !Stamps.handle(t, event)) {
            Optional<Transition<?>> converted =
                    t instanceof PairTransition pair ? Conversion.handle(pair, event) : Optional.empty();
            if (converted.isPresent()) {
                return converted.get();
            }
            t.handle(event);
        }
        return t;
    }

    /// Whether a restart would find an unfinished session of a secondary, whether or not the last store has succeeded.
    private static boolean isSecondaryInSession(NodeState node) {
        return Stream.of(node.record, node.durable)
                .flatMap(Optional::stream)
                .allMatch(it -> it.role() == Role.SECONDARY && it.open());
    }

    private static void rejectAsFailed(Transition<?> t, Event event) {
        String reason = "this node has failed: " + t.node.error.orElseThrow();
        switch (event) {
            case Event.OperatorCommand(long request, Order.Quit _) -> {
                t.accept(new Requester.Operator(request));
                t.act(new Action.Exit(Optional.of(reason)));
            }
            case Event.OperatorCommand command -> t.reject(new Requester.Operator(command.request()), reason);
            // The code would release the sender's held writes.
            case Event.PeerRequest(long call, Message.PeerStale _)
            when !isSecondaryInSession(t.node) -> t.reject(new Requester.Peer(call), reason);
            case Event.PeerRequest request ->
                t.reject(new Requester.Peer(request.call()), new Refusal(Refusal.Code.DISK_FAILED, reason));
            default -> {}
        }
    }
}
