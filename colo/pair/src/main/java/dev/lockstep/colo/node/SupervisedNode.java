package dev.lockstep.colo.node;

import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/// A [ReplicaNode] as the supervisor of a virtual machine uses it. Thread-safe.
public final class SupervisedNode {
    private final NodeOptions options;
    private final NodeExecutor executor;
    private final ColoMonitor monitor;
    private final NodeResize resize;
    private final Actor actor;

    SupervisedNode(NodeOptions options, NodeExecutor executor, ColoMonitor monitor, NodeResize resize) {
        this.resize = resize;
        this.options = options;
        this.executor = executor;
        this.monitor = monitor;
        actor = executor.actor();
    }

    /// Returns the pair's name.
    public String name() {
        return options.name;
    }

    /// Returns the current state of the node's state machine.
    public ReplicaState state() {
        return actor.node();
    }

    /// Whether the state machine has stopped.
    public boolean isEnded() {
        return actor.isEnded();
    }

    /// Submits an order and waits until it has been carried out.
    ///
    /// @throws QmpException if it was rejected
    public void order(Order order) throws QmpException, InterruptedException {
        actor.order(order);
    }

    /// Promotes the node, to the checkpoint if a standby guest can continue from there.
    public void failover(boolean force) throws IOException, InterruptedException {
        resize.fitToPeers(force);
        actor.order(new Order.Failover(actor.node().defaultTarget(), force));
    }

    /// Submits an order without waiting for its outcome.
    public void submit(Order order) {
        actor.post(new Event.OperatorCommand(0, order));
    }

    /// Returns why the arbiter cannot be used; empty if it can, or if there is none.
    public Optional<String> arbiterFault() {
        return Optional.ofNullable(actor.arbiterFault());
    }

    /// Returns the export of each disk.
    public List<NbdUri> exports() {
        return executor.exports().clients().uris();
    }

    /// Whether a client is connected to an export.
    public boolean hasClients() {
        return executor.hasClients();
    }

    /// Whether a request of the guest is in flight or held.
    public boolean hasRequests() {
        return executor.exports().hasRequests();
    }

    /// Returns the addresses of the other node.
    public Peer peer() {
        return Objects.requireNonNull(options.peer);
    }

    /// Returns the node's monitor, for further commands and events.
    public QmpServer monitor() {
        return monitor.server();
    }
}
