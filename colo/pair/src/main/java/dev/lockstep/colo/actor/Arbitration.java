package dev.lockstep.colo.actor;

import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.protocol.ArbiterComparison;
import java.io.IOException;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/// A node's use of its arbiter: the thread that polls it for the node's protocol, and its health.
final class Arbitration implements AutoCloseable {
    /// What a pair and a volume with members do differently.
    interface Protocol {
        /// Polls the arbiter for a node that has a record, and returns a warning for the operator, or null. One thread
        /// calls this.
        @Nullable
        String poll(ReplicaState node, Nonce pair) throws IOException, InterruptedException;

        long pollNanos(ReplicaState node);

        /// Describes the effect of an unavailable arbiter.
        String consequence();
    }

    private final ArbiterClient client;
    private final Actor actor;
    private final ArbiterComparison comparison;
    private final PairArbitration pair;
    private final MemberArbitration members;
    private final Thread poller = Thread.ofVirtual().name("colo-arbiter").unstarted(this::run);

    /// Why the arbiter cannot be used; null if it can.
    private volatile @Nullable String lastError;

    /// What the last successful poll has reported; null if nothing.
    private volatile @Nullable String warning;

    private volatile boolean closed;

    Arbitration(ArbiterOptions options, @Nullable Fence fence, Actor actor, ArbiterComparison.Transport peers)
            throws IOException {
        this.actor = actor;
        client = new ArbiterClient(options);
        comparison = new ArbiterComparison(client, actor::node, peers);
        members = new MemberArbitration(client, comparison, fence, actor);
        pair = new PairArbitration(client, comparison, fence, actor, members);
    }

    private Protocol protocol(ReplicaState node) {
        return node.hasMembers() ? members : pair;
    }

    ArbiterComparison comparison() {
        return comparison;
    }

    void start() {
        poller.start();
    }

    /// Returns why this node cannot continue without its peer; null if it can.
    @Nullable
    String lastError() {
        String refusal = pair.refusal();
        return refusal != null && actor.node().state() == State.DEGRADED ? refusal : fault();
    }

    /// Returns why the arbiter cannot be used; null if it can.
    @Nullable
    String fault() {
        String error = lastError;
        String difference = error == null ? comparison.fault() : error;
        return difference == null ? warning : difference;
    }

    /// Submits a pair's claim in the background, and posts the outcome.
    void ask(long ticket, Claim claim) {
        pair.ask(ticket, claim);
    }

    /// Submits a change of the membership record in the background, and posts the outcome.
    void replace(Action.ReplaceMembership change) {
        members.replace(change);
    }

    private void run() {
        while (!closed) {
            ReplicaState node = actor.node();
            Protocol protocol = protocol(node);
            try {
                warning = poll(protocol, node);
                lastError = null;
            } catch (IOException | RuntimeException e) {
                lastError = reason(e) + "; meanwhile " + protocol.consequence();
            } catch (InterruptedException _) {
                return;
            }
            comparison.refresh();
            // All nodes of a process wake together, which costs less than one after the other.
            long interval = protocol.pollNanos(node);
            LockSupport.parkNanos(interval - Math.floorMod(System.nanoTime(), interval));
        }
    }

    private @Nullable String poll(Protocol protocol, ReplicaState node) throws IOException, InterruptedException {
        if (node.record().isEmpty()) {
            client.ping();
            return null;
        }
        return protocol.poll(node, node.record().get().identity().pair());
    }

    static String reason(Exception failure) {
        return failure instanceof IOException ? String.valueOf(failure.getMessage()) : "etcd client: " + failure;
    }

    @Override
    public void close() {
        closed = true;
        poller.interrupt();
        client.close();
    }
}
