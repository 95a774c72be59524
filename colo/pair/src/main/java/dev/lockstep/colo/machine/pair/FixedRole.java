package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;

/// The policy of `colo primary` and `colo secondary`: the command names the role. A secondary can be promoted, but a
/// primary exits where `colo node` would become the secondary.
enum FixedRole implements RolePolicy {
    POLICY;

    private static final String WAS_PRIMARY =
            "this disk was last used as the primary but was started as a secondary, so it is"
                    + " waiting for a primary to connect. To swap the roles, start the peer with `lockstep colo primary`."
                    + " If the peer is to stay a secondary, stop this process and start it with `lockstep colo primary`";

    private static final String START_PRIMARY = "start the primary with `lockstep colo primary`";
    private static final String RESYNC = "run `lockstep colo resync` on the primary, or start it with --sync full";

    @Override
    public boolean handle(PairTransition t, Event event) {
        switch (event) {
            case Event.OperatorCommand(long request, Order.Switchover _)
            when t.node.role == Role.PRIMARY ->
                t.reject(
                        new Requester.Operator(request),
                        "only nodes started with `lockstep colo node` can switch over; stop both nodes, the primary first, and start each in the other role");
            // This node has no address at which it could join the former primary.
            case Event.PeerRequest(long call, Message.TakeOver request)
            when request.clean() && t.node.role == Role.SECONDARY ->
                SecondarySide.handle(
                        t,
                        new Event.PeerRequest(
                                call, Message.TakeOver.withoutRejoin(request.generation(), request.epoch())));
            default -> {
                if (!(t.node.operation instanceof PairOperation.Resigning(long call) && event.ends(call))) {
                    return false;
                }
                t.act(new Action.Exit(t.node.error()));
            }
        }
        return true;
    }

    @Override
    public void startFormerPrimary(PairTransition t) {
        if (!t.node.allowOverwrite) {
            t.warn(WAS_PRIMARY);
        }
    }

    @Override
    public void resumeAlone(PairTransition t) {
        PrimarySide.seekPeerIfRejoining(t);
        t.ready();
    }

    @Override
    public void awaitPrimary(PairTransition t) {
        if (t.node.state == State.DEGRADED) {
            Promotion.replaceSilentPrimary(t, Claim.Terms.IF_PRIMARY_IS_GONE);
        }
    }

    @Override
    public boolean handsOver(Settings settings) {
        return settings.arbitrated();
    }

    @Override
    public boolean handsOverAtStop(Settings settings) {
        return false;
    }

    @Override
    public void handOver(PairTransition t, String reason) {
        t.abort(reason);
        PrimarySide.dropRemote(t, reason);
        t.degradeTo(State.DEGRADED, reason);
        t.await(new PairOperation.Resigning(t.send(Message.TakeOver.from(t.record()))));
    }

    @Override
    public void depose(PairTransition t, String reason) {
        t.abort(reason);
        t.act(new Action.Exit(Optional.of(reason)));
    }

    @Override
    public boolean forwardsClients(PairState node) {
        return false;
    }

    @Override
    public boolean runsGuestsAhead(PairState node) {
        return node.mode == Mode.COLO
                || (node.mode == Mode.CHECKPOINT && node.settings.mode().source() != ModeChoice.Source.EXPLICIT);
    }

    @Override
    public boolean admitsGuest(PairState node) {
        return runsGuestsAhead(node);
    }

    @Override
    public boolean reclaimsRole() {
        return false;
    }

    @Override
    public Remedies remedies(PairState node) {
        boolean wasPrimary = node.record.filter(it -> it.role() == Role.PRIMARY).isPresent();
        return new Remedies(
                "restart the other node with `lockstep colo secondary --force`, and run `lockstep colo resync` on the node whose disk you keep",
                START_PRIMARY,
                wasPrimary ? WAS_PRIMARY : node.inSync() ? START_PRIMARY : RESYNC,
                RESYNC,
                "");
    }
}
