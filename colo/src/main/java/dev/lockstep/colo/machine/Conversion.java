package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Operation.Converting;
import dev.lockstep.colo.machine.Operation.Converting.Stage;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;

/// Gives a running pair a membership record, without ending its session.
///
/// Both nodes store their names first. The arbiter then stores the record together with a grant that prevents every
/// claim of the pair, unless a node has been granted one already. Each node becomes a member when it sees the record.
final class Conversion {
    static final String NEEDS = "members need `lockstep colo node` in sync mode with --arbiter on every host";

    private Conversion() {}

    /// Handles the events of a conversion on a pair's node, and returns whether the event was one.
    static boolean handle(Transition t, Event event) {
        if (event instanceof Event.MembershipRead(Optional<Membership> stored)) {
            stored.filter(_ -> t.node.isIdle() && t.node.name.isPresent()).ifPresent(it -> adopt(t, it));
            return true;
        }
        if (event instanceof Event.OperatorCommand(long request, Order.Change order)
                && t.node.role == Role.PRIMARY
                && t.node.isIdle()) {
            begin(t, new Requester.Operator(request), order);
            return true;
        }
        if (!(t.node.operation instanceof Converting operation) || !Machine.ends(operation.ticket(), event)) {
            return false;
        }
        Machine.failure(event)
                .ifPresentOrElse(
                        reason -> t.abort("cannot give the pair a membership record: " + reason),
                        () -> advance(t, operation, event));
        return true;
    }

    private static Optional<Member> peer(Transition t) {
        return t.settings.members().members().stream()
                .findFirst()
                .filter(_ -> t.settings.arbitrated() && t.node.mode == Mode.SYNC);
    }

    private static void begin(Transition t, Requester requester, Order.Change order) {
        if (peer(t).isEmpty()) {
            t.reject(requester, NEEDS);
        } else if (!(order instanceof Order.AddMember || order instanceof Order.Convert)) {
            t.reject(
                    requester,
                    "this volume is a pair, and has no membership record; `lockstep colo member add` gives it one");
        } else if (t.node.state != State.RUNNING) {
            t.reject(
                    requester, "the first member is added to a running pair, and this node is " + t.node.state.label());
        } else {
            long call = t.send(new Message.Name(
                    t.peer.session.orElseThrow(), peer(t).orElseThrow().name()));
            t.node.operation = new Converting(Stage.NAMING, call, requester, order, Optional.empty());
        }
    }

    /// Stores the name that the primary has given this secondary.
    static void accept(Transition t, Requester requester, Message.Name request) {
        if (!t.peer.session.equals(Optional.of(request.session()))) {
            t.reject(requester, SecondarySide.SESSION_OVER);
        } else if (peer(t).isEmpty() || t.node.hasMembers()) {
            t.reject(requester, t.node.hasMembers() ? "the secondary is a member already; try again" : NEEDS);
        } else {
            t.node.name = Optional.of(request.name());
            t.node.operation = new Converting(
                    Stage.STORING, t.store(t.record()), requester, new Order.Convert(), Optional.empty());
        }
    }

    private static void advance(Transition t, Converting operation, Event outcome) {
        if (t.node.role == Role.SECONDARY) {
            t.accept(operation.requester(), new Message.Named(peer(t).orElseThrow()));
            t.idle();
        } else if (outcome instanceof Event.Replied(long _, Message.Named(Member self))) {
            named(t, operation, self);
        } else if (operation.stage() == Stage.STORING) {
            long ticket = t.start(it -> new Action.ReplaceMembership(
                    it,
                    t.record().identity(),
                    Optional.empty(),
                    operation.first().orElseThrow(),
                    Optional.empty()));
            t.node.operation = operation.at(Stage.RECORDING, ticket);
        } else if (outcome instanceof Event.MembershipReplaced(long _, Optional<Membership> stored)
                && stored.isPresent()) {
            t.idle();
            adopt(t, stored.get());
            if (operation.requester() instanceof Requester.Operator(long request)) {
                t.defer(new Event.OperatorCommand(request, operation.order()));
            }
        } else {
            t.abort("cannot give the pair a membership record: the arbiter holds an unused grant; try again");
        }
    }

    private static void named(Transition t, Converting operation, Member self) {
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
                    Stage.STORING, t.store(t.record()), operation.requester(), operation.order(), Optional.of(first));
        } catch (IllegalArgumentException e) {
            t.abort("cannot give the pair a membership record: " + e.getMessage());
        }
    }

    /// Adopts the record that a primary's join presents, if this secondary has stored the name that it uses.
    static void adoptFrom(Transition t, Message.Join join) {
        boolean sameVolume = t.node.record
                .filter(it -> it.identity().pair().equals(join.identity().pair()))
                .isPresent();
        join.admission()
                .filter(it -> sameVolume && !t.node.hasMembers() && t.node.name.equals(Optional.of(it.member())))
                .ifPresent(it -> adopt(t, it.membership()));
    }

    /// Makes an idle node of a pair a member. The pair's bitmap does not follow the members' rule, so all is marked.
    private static void adopt(Transition t, Membership record) {
        boolean continues = t.node.role == Role.PRIMARY
                && t.node.state == State.RUNNING
                && record.version() == 1
                && record.primary().equals(t.name());
        if (t.node.role == Role.PRIMARY && !continues) {
            Demotion.demote(
                    t,
                    RoleChange.FAILOVER,
                    "the volume has got a membership record",
                    Operation.Demoting.Disk.UNCHANGED);
        }
        MembershipUpdates.adopt(t, record);
        if (continues) {
            moveSession(t, t.node.members.values().iterator().next());
        }
        if (t.node.diskIdentity == DiskIdentity.CHANGED) {
            t.peer.lastSynced = Optional.empty();
            long _ = t.store(t.record());
        } else {
            long _ = Sweep.storeMarkingAll(t, t.record(), 0);
        }
    }

    private static void moveSession(Transition t, MemberState member) {
        member.session = t.peer.session;
        member.heard(t.peer.heardNanos);
        member.confirmedNanos = t.peer.confirmedNanos;
        member.heartbeatTimeoutNanos = t.peer.heartbeatTimeoutNanos;
        member.tracksOwner = true;
        member.required = true;
        member.await(MemberState.Stage.EQUAL, 0);
        t.peer.session = Optional.empty();
        t.peer.connected = false;
        Sweep.expectMarks(t);
    }
}
