package dev.lockstep.colo.node;

import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.Optional;
import java.util.concurrent.Semaphore;

/// Checks the operator's requests for a resync, and passes them to the state machine. Thread-safe.
final class NodeResync {
    private final NodeOptions options;
    private final NodeExecutor executor;
    private final Actor actor;

    /// Lets one resync at a time choose the peer, because a session needs the link that it was requested over.
    private final Semaphore resyncing = new Semaphore(1);

    NodeResync(NodeOptions options, NodeExecutor executor) {
        this.options = options;
        this.executor = executor;
        this.actor = executor.actor();
    }

    void resync(NbdUri secondary, Address secondaryMonitor, boolean force) throws IOException, InterruptedException {
        if (actor.node().hasMembers()) {
            throw new QmpException("this volume has members; use `lockstep colo member add` for another secondary");
        }
        resyncing.acquire();
        try {
            ReplicaState node = actor.node();
            // In these states the command is rejected, and the link is in use.
            if (node.role() == Role.SECONDARY || node.session().isPresent() || node.state() == State.WAITING) {
                actor.order(new Order.Resync(force));
                return;
            }
            Optional<Peer> before = executor.peer().peer();
            executor.peer().pointAt(new Peer(secondary, secondaryMonitor, options.tls));
            Optional<String> refusal = actor.ask(new Order.Resync(force));
            if (refusal.isPresent()) {
                // The secondary that was lost still has to learn that it is outdated.
                before.ifPresent(executor.peer()::pointAt);
                throw new QmpException(refusal.get());
            }
        } finally {
            resyncing.release();
        }
    }

    void resync(boolean force) throws IOException, InterruptedException {
        Optional<Peer> peer = executor.peer().peer();
        if (actor.node().hasMembers()) {
            actor.order(new Order.Resync(force));
        } else if (peer.isPresent()) {
            resync(peer.get().target(), peer.get().monitor(), force);
        } else {
            throw new QmpException("cannot resync: this node knows no secondary; "
                    + (actor.node().role() == Role.SECONDARY
                            ? "run the command on the primary"
                            : "pass --secondary and --secondary-monitor"));
        }
    }

    void setRate(long bytesPerSecond) throws QmpException {
        ReplicaState node = actor.node();
        if (bytesPerSecond < 0) {
            throw new QmpException("the resync rate must not be negative; pass 0 for no limit");
        }
        if (node.role() == Role.SECONDARY && node.state() == State.SYNCING) {
            throw new QmpException("this node is the target of the resync; set the rate on the primary");
        }
        executor.setResyncRate(bytesPerSecond);
    }
}
