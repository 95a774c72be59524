package dev.lockstep.colo.machine;

import java.util.Arrays;
import java.util.List;

/// A pair whose sides a service manager starts again, and that settle who leads.

record Unattended(World world, Actor actor, Moves play) {
    private static final int TICK_MILLIS = 200;

    /// A minute.
    private static final int TICKS_MAX = 300;

    void run(int moves) {
        world.calm = true;
        play.pairUp();
        while (!play.bothAre(State.RUNNING)) {
            play.calm();
        }
        world.calm = false;
        world.unattended = true;
        for (int move = 0; move < moves; move++) {
            play.random();
            if (world.chance(5)) {
                revive(world.chance(50) ? world.a : world.b);
            }
            world.rules.check();
        }
        world.say(() -> "the faults end");
        world.calm = true;
        world.linkUp = true;
        for (int tick = 0, whole = 0; whole < 10; tick++) {
            Rules.require(tick < TICKS_MAX, "the pair is whole again once faults end");
            tick();
            whole = world.a.isUp() && world.b.isUp() && play.bothAre(State.RUNNING) ? whole + 1 : 0;
        }
        Rules.require(Arrays.equals(world.a.disk, world.b.disk), "the disks of a whole pair are equal");
    }

    private void tick() {
        world.pass(TICK_MILLIS);
        for (Host host : List.of(world.a, world.b)) {
            revive(host);
            if (world.sent.isEmpty()
                    && host.writes.stream().anyMatch(write -> write.remote == Host.Write.Remote.PENDING)) {
                world.failWrites(host);
                actor.step(host, new Event.RemoteFailed("no answer in time"));
            }
            play.heartbeat(host, world.peer(host));
            if (host.isUp()) {
                actor.step(host, new Event.Clock());
            }
        }
        play.calm();
    }

    private void revive(Host host) {
        if (!host.isUp()) {
            play.start(host, Role.SECONDARY, SyncMode.UNSPECIFIED, false);
        } else if (host.up().state() == State.FAILED) {
            world.crash(host, false);
        } else if (host.up().state() == State.WAITING && host.up().job() instanceof Job.Idle) {
            settle(host, world.peer(host));
        }
    }

    /// What `Settlement` does, a step a call.
    private void settle(Host host, Host peer) {
        DurableRecord ours = host.up().record().orElseThrow();
        if (!world.linkUp
                || !peer.is(Role.SECONDARY)
                || !(peer.up().job() instanceof Job.Idle)
                || !StartDecision.leadsAgain(ours, peer.up().record())) {
            return;
        }
        if (peer.up().record().orElseThrow().standing() == Standing.FOLLOWING) {
            actor.step(
                    peer,
                    new Event.Asked(
                            world.id(), new Message.PeerStale(ours.identity().branch(world.nonce()))));
            return;
        }
        long request = world.id();
        Order lead = new Order.Failover(FailoverTo.LATEST, true);
        host.orders.put(request, lead);
        actor.step(host, new Event.Asks(request, lead));
    }
}
