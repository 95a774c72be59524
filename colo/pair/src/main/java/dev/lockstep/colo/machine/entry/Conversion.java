package dev.lockstep.colo.machine.entry;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.core.Transition;
import dev.lockstep.colo.machine.members.MemberTransition;
import dev.lockstep.colo.machine.pair.PairTransition;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;

/// Gives a running pair a membership record, without ending its session. It is the only bridge between the protocols.
///
/// Both nodes store their names first. The arbiter then stores the record together with a grant that prevents every
/// claim of the pair, unless a node has been granted one already. Each node becomes a member when it sees the record.
final class Conversion {
    private static final String NEEDS = "members need `lockstep colo node` in sync mode with --arbiter on every host";

    private Conversion() {}

    /// Primary of a pair: gives the volume a membership record. The secondary stores its name in the stage `STORING`.
    ///
    /// @param order what the operator asked for; empty on the secondary
    /// @param first the record, once both names are known
    private record Converting(
            Converting.Stage stage, long ticket, Requester requester, Optional<Order> order, Optional<Membership> first)
            implements Operation {
        enum Stage {
            /// Waits for the secondary to store its name.
            NAMING,
            /// Stores this node's name.
            STORING,
            /// Waits for the arbiter.
            RECORDING
        }

        Converting at(Converting.Stage next, long nextTicket) {
            return new Converting(next, nextTicket, requester, order, first);
        }
    }

    /// Handles the events of a conversion on a pair's node. Returns the step that continues, which is a member's once
    /// the node has become one; empty if the event is for the pair.
    static Optional<Transition<?>> handle(PairTransition t, Event event) {
        boolean idleSecondary = t.node.isIdle() && t.node.role == Role.SECONDARY;
        if (event instanceof Event.MembershipRead(Optional<Membership> stored)) {
            return stored.filter(_ -> t.node.isIdle() && t.node.name.isPresent() && t.settings.negotiates())
                    .map(it -> adopt(t, it));
        }
        if (event instanceof Event.PeerRequest(long _, Message.Join join) && idleSecondary && isAddressedBy(t, join)) {
            MemberTransition member = adopt(t, join.admission().orElseThrow().membership());
            member.handle(event);
            return Optional.of(member);
        }
        if (event instanceof Event.PeerRequest(long call, Message.Name request) && idleSecondary) {
            accept(t, new Requester.Peer(call), request);
        } else if (event instanceof Event.OperatorCommand(long request, Order.Change order)
                && t.node.role == Role.PRIMARY
                && t.node.isIdle()) {
            begin(t, new Requester.Operator(request), order);
        } else if (t.node.operation instanceof Converting operation && event.ends(operation.ticket())) {
            if (event instanceof Event.MembershipReplaced(long _, Optional<Membership> stored) && stored.isPresent()) {
                return Optional.of(recorded(t, operation, stored.get()));
            }
            event.failure()
                    .ifPresentOrElse(
                            reason -> t.abort("cannot give the pair a membership record: " + reason),
                            () -> advance(t, operation, event));
        } else {
            return Optional.empty();
        }
        return Optional.of(t);
    }

    /// Whether a join comes from the primary of this volume, and uses the name that this secondary has stored.
    private static boolean isAddressedBy(PairTransition t, Message.Join join) {
        return t.node.record
                        .filter(it ->
                                it.identity().pair().equals(join.identity().pair()))
                        .isPresent()
                && join.admission()
                        .filter(it -> t.node.name.equals(Optional.of(it.member())))
                        .isPresent();
    }

    /// Makes the primary a member, which then carries out the operator's change.
    private static MemberTransition recorded(PairTransition t, Converting operation, Membership record) {
        t.idle();
        MemberTransition member = adopt(t, record);
        if (operation.requester() instanceof Requester.Operator(long request)) {
            member.defer(new Event.OperatorCommand(request, operation.order().orElseThrow()));
        }
        return member;
    }

    private static Optional<Member> peer(PairTransition t) {
        return t.settings.members().members().stream()
                .findFirst()
                .filter(_ -> t.settings.arbitrated() && t.node.mode() == Mode.SYNC);
    }

    private static void begin(PairTransition t, Requester requester, Order.Change order) {
        if (peer(t).isEmpty()) {
            t.reject(requester, NEEDS);
        } else if (!(order instanceof Order.AddMember)) {
            t.reject(
                    requester,
                    "this volume is a pair, and has no membership record; `lockstep colo member add` gives it one");
        } else if (t.node.state != State.RUNNING) {
            t.reject(
                    requester, "the first member is added to a running pair, and this node is " + t.node.state.label());
        } else {
            long call = t.send(new Message.Name(
                    t.peer.session.orElseThrow(), peer(t).orElseThrow().name()));
            t.node.operation =
                    new Converting(Converting.Stage.NAMING, call, requester, Optional.of(order), Optional.empty());
        }
    }

    /// Stores the name that the primary has given this secondary.
    private static void accept(PairTransition t, Requester requester, Message.Name request) {
        if (!t.peer.session.equals(Optional.of(request.session()))) {
            t.reject(requester, SecondarySession.OVER);
        } else if (peer(t).isEmpty()) {
            t.reject(requester, NEEDS);
        } else {
            t.node.name = Optional.of(request.name());
            t.node.operation = new Converting(
                    Converting.Stage.STORING, t.store(t.record()), requester, Optional.empty(), Optional.empty());
        }
    }

    private static void advance(PairTransition t, Converting operation, Event outcome) {
        if (t.node.role == Role.SECONDARY) {
            t.accept(operation.requester(), new Message.Named(peer(t).orElseThrow()));
            t.idle();
        } else if (outcome instanceof Event.Replied(long _, Message.Named(Member self))) {
            named(t, operation, self);
        } else if (operation.stage() == Converting.Stage.STORING) {
            long ticket = t.start(it -> new Action.ReplaceMembership(
                    it,
                    t.record().identity(),
                    Optional.empty(),
                    operation.first().orElseThrow(),
                    Optional.empty()));
            t.node.operation = operation.at(Converting.Stage.RECORDING, ticket);
        } else {
            t.abort("cannot give the pair a membership record: the arbiter holds an unused grant; try again");
        }
    }

    private static void named(PairTransition t, Converting operation, Member self) {
        Member other = peer(t).orElseThrow();
        try {
            Membership first = new Membership(
                    1,
                    self.name(),
                    List.of(self, other),
                    new TreeSet<>(List.of(self.name(), other.name())),
                    Set.of(),
                    t.settings.minReplicas(),
                    Set.of());
            t.node.name = Optional.of(self.name());
            t.node.operation = new Converting(
                    Converting.Stage.STORING,
                    t.store(t.record()),
                    operation.requester(),
                    operation.order(),
                    Optional.of(first));
        } catch (IllegalArgumentException e) {
            t.abort("cannot give the pair a membership record: " + e.getMessage());
        }
    }

    /// Makes an idle node of a pair a member. A primary keeps its role only if the record is its own first one.
    private static MemberTransition adopt(PairTransition t, Membership record) {
        boolean continues = t.node.state == State.RUNNING
                && record.version() == 1
                && t.node.name.equals(Optional.of(record.primary()));
        if (t.node.role == Role.PRIMARY && !continues) {
            String reason = "the volume has got a membership record";
            if (t.node.state == State.SYNCING) {
                t.degradeTo(State.DEGRADED, reason);
            }
            Demotion.demote(t, RoleChange.FAILOVER, reason);
        }
        MemberTransition member = new MemberTransition(t);
        member.adoptFirst(record);
        return member;
    }
}
