package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.core.FillRule;
import java.util.Optional;

/// Chooses the [Advice] for a member.
final class MemberAdvice {
    private MemberAdvice() {}

    static Optional<Advice> of(MemberState node) {
        if (node.diskFailure.isPresent()) {
            return Advice.forFailedDisk(node.role);
        }
        if (node.role == Role.PRIMARY && node.recording.overridden && !node.holdsWrites()) {
            return Advice.plain(
                    "writes are acknowledged with fewer copies than the minimum, at an operator's command; start or replace the missing members");
        }
        if (node.role == Role.PRIMARY) {
            return Optional.of(new Advice(
                            "start the missing members. If they are permanently gone, `lockstep colo member remove` removes them,"
                                    + " and `lockstep colo continue` continues below the minimum",
                            Optional.of(new Order.GoAlone()),
                            false))
                    .filter(_ -> node.holdsWrites());
        }
        if (node.isConnected()) {
            return Optional.empty();
        }
        Optional<String> foreign = FillRule.foreignDiskAdvice(node);
        if (foreign.isPresent()) {
            return Advice.plain(foreign.get());
        }
        if (node.membership.isEmpty()) {
            return Advice.plain(
                    node.record.isEmpty()
                            ? FillRule.describe(node, node.members.values())
                                    + "for a new volume, start all members and run `lockstep colo promote` on the one whose disk has the data;"
                                    + " for an existing one, run `lockstep colo member add` on its primary"
                            : "this disk belongs to a pair; start both nodes with --peer, and run `lockstep colo member add` on the primary");
        }
        if (node.name.flatMap(node.membership.get()::member).isEmpty()) {
            return Advice.plain(
                    "this member has been removed; stop it, or run `lockstep colo member add` on the primary");
        }
        boolean force = Election.obstacle(node, node.tickedNanos).isPresent();
        if (node.diskState() == DiskState.INCONSISTENT) {
            return Advice.plain("start the other members; this disk is resynchronised when there is a primary");
        }
        return Optional.of(new Advice(
                "start the other members. If they are permanently gone, `lockstep colo failover%s` promotes this node%s"
                        .formatted(force ? " --force" : "", force ? "; the writes that only they have are lost" : ""),
                Optional.of(new Order.Failover(FailoverTo.LATEST, force)),
                force));
    }
}
