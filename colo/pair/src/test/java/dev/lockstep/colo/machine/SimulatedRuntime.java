package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.entry.Machine;
import java.util.List;

/// The runtime of a simulated host: it steps the real state machine and carries out its actions.
abstract class SimulatedRuntime<H extends Host> {
    private final World<H> world;

    SimulatedRuntime(World<H> world) {
        this.world = world;
    }

    /// Carries out a short action, or adds a long one to [Host#pending].
    abstract void execute(H host, NodeState before, Action action);

    /// Completes the long action at an index of [Host#pending], if possible.
    abstract void finish(H host, int index);

    void step(H host, Event event) {
        if (!host.isUp()) {
            return;
        }
        NodeState before = host.up();

        Event seen = world.mutation.before(before, event);
        world.trace(() -> host.name + " <- " + seen);
        run(host, before, Machine.step(before, seen, world.input()));
    }

    /// Installs a step's state and carries out its actions. The host may crash before each.
    void run(H host, NodeState before, Step decided) {
        Step step = world.mutation.after(before, decided);
        host.node = Host.state(step);
        for (Action action : step.actions()) {
            if (!host.isUp() || world.crashesNow(host)) {
                return;
            }
            world.trace(() -> "   " + host.name + " -> " + action);
            host.watchesWrites |= action instanceof Action.WatchWrites
                    || action instanceof Action.RoleChanged
                    || action instanceof Action.Attach;
            execute(host, before, action);
        }
    }

    /// Ends one long action. Stores and rebuilds of the data path end in order, all others at any time.
    boolean finishOne(H host) {
        List<Action> pending = host.pending;
        if (pending.isEmpty()) {
            return false;
        }
        int index = world.random.nextInt(pending.size());
        if (isOrdered(pending.get(index))) {
            index = 0;
            while (!isOrdered(pending.get(index))) {
                index++;
            }
        }
        finish(host, index);
        return true;
    }

    static boolean isOrdered(Action action) {
        return action instanceof Action.Store || action instanceof Action.Demote || action instanceof Action.Grow;
    }

    /// Ends a test of a failed disk. A secondary reopens its disk first.
    void testDisk(H host, long ticket) {
        if (host.is(Role.SECONDARY)) {
            host.drive.reopen();
        }
        boolean works = host.drive.works() && (world.faultFree || world.chance(30));
        step(
                host,
                works ? new Event.Done(ticket) : new Event.Failed(ticket, Event.FailureSource.LOCAL, "still broken"));
        host.diskFailed &= host.isUp() && host.up().diskFailure.isPresent();
    }

    /// Begins a store, and returns whether the host survives it.
    boolean beginStore(H host, Action.Store store) {
        host.storedOwner = store.owner();
        host.storedStamp = store.stamp();
        host.storedLeaseNanos = store.leaseNanos();
        host.storedMillis = world.nanos() / World.MILLI;
        host.diskReplaced =
                store.disk() == DiskIdentity.CHANGED || (host.diskReplaced && store.disk() != DiskIdentity.SAME);
        return !world.crashesNow(host);
    }
}
