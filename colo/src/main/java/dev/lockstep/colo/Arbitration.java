package dev.lockstep.colo;

import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.State;
import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/// A node's use of its arbiter: it submits claims, and keeps a lease while the node is the primary.
final class Arbitration implements AutoCloseable {

    private static final long RENEWAL_NANOS = TimeUnit.SECONDS.toNanos(Arbiter.LEASE_SECONDS) / 3;

    /// A member holds no lease, and reads its record once in so many heartbeat intervals.
    private static final int POLL_HEARTBEATS = 5;

    private static final String CONSEQUENCE = "; meanwhile neither node can continue without its peer automatically";

    /// After this many polls without a lease, a secondary that is in sync reports that it is missing.
    private static final int POLLS_WITHOUT_LEASE_MAX = 10;

    /// A membership record that has not changed is posted again after this many polls.
    private static final int REPORT_POLLS = 10;

    private final Arbiter arbiter;
    private final @Nullable Fence fence;
    private final Actor actor;
    private final Thread keeper = Thread.ofVirtual().name("colo-arbiter").unstarted(this::keepLease);
    /// Why the arbiter cannot be used; null if it can.
    private volatile @Nullable String lastError;

    /// Why the last claim was not granted; null if it was.
    private volatile @Nullable String refusal;

    private volatile boolean closed;

    /// Used only by the keeper thread.
    private int pollsWithoutLease;

    /// The record that was last posted, and the polls that have found it since. Used only by the keeper thread.
    private Optional<Membership> reported = Optional.empty();

    private long unchangedPolls;

    Arbitration(ArbiterOptions options, @Nullable Fence fence, Actor actor) throws IOException {
        this.arbiter = new EtcdArbiter(options);
        this.fence = fence;
        this.actor = actor;
    }

    /// Starts the thread that renews or watches the lease.
    void start() {
        keeper.start();
    }

    /// Returns why this node cannot continue without its peer; null if it can.
    @Nullable
    String lastError() {
        return refusal != null && actor.node().state() == State.DEGRADED ? refusal : lastError;
    }

    /// Returns why the arbiter cannot be used; null if it can.
    @Nullable
    String fault() {
        return lastError;
    }

    /// Submits a claim in the background, and posts the outcome.
    void ask(long ticket, Claim claim) {
        Thread.ofVirtual().name("colo-claim-" + ticket).start(() -> actor.post(ask(claim, ticket)));
    }

    private Event ask(Claim claim, long ticket) {
        try {
            if (fence != null && claim.terms().fencesPeer()) {
                arbiter.check(claim);
                if (fence.isNeeded()) {
                    // The peer may have been granted its own claim during the wait.
                    arbiter.check(claim);
                    fence.run();
                }
            }
            arbiter.grant(claim);
            refusal = null;
            return new Event.Done(ticket);
        } catch (IOException | RuntimeException e) {
            String reason = reason(e);
            refusal = reason;
            FailureSource source = e instanceof Arbiter.Refusal no ? no.source : FailureSource.ARBITER;
            return new Event.Failed(ticket, source, reason);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return new Event.Failed(ticket, FailureSource.ARBITER, "interrupted");
        }
    }

    /// Submits a change of the membership record in the background, and posts the outcome.
    void replace(Action.ReplaceMembership change) {
        Thread.ofVirtual().name("colo-record-" + change.ticket()).start(() -> {
            try {
                actor.post(new Event.MembershipReplaced(change.ticket(), fenceAndReplace(change)));
            } catch (IOException | InterruptedException | RuntimeException e) {
                actor.post(new Event.Failed(change.ticket(), FailureSource.ARBITER, reason(e)));
            }
        });
    }

    private Optional<Membership> fenceAndReplace(Action.ReplaceMembership change)
            throws IOException, InterruptedException {
        if (fence != null && change.fences().isPresent() && fence.isNeeded()) {
            // The primary may have continued without this node, or another member may have been promoted.
            Optional<Membership> stored = arbiter.membership(change.history().pair());
            if (!stored.equals(change.expected())) {
                return stored;
            }
            fence.run(Map.of("LOCKSTEP_MEMBER", change.fences().get()));
        }
        return arbiter.replace(change.history(), change.expected(), change.next());
    }

    private void keepLease() {
        while (!closed) {
            ReplicaState node = actor.node();
            try {
                lastError = poll(node);
            } catch (IOException | RuntimeException e) {
                lastError = reason(e)
                        + (node.hasMembers() ? "; meanwhile the loss of a member makes writes wait" : CONSEQUENCE);
            } catch (InterruptedException _) {
                return;
            }
            // All nodes of a process wake together, which costs less than one after the other.
            long interval =
                    node.hasMembers() ? POLL_HEARTBEATS * node.settings().heartbeatNanos() : RENEWAL_NANOS;
            LockSupport.parkNanos(interval - Math.floorMod(System.nanoTime(), interval));
        }
    }

    /// Returns a warning for the operator, or null.
    private @Nullable String poll(ReplicaState node) throws IOException, InterruptedException {
        boolean inSync = node.state() == State.RUNNING && node.isConnected() && !node.hasMembers();
        if (inSync) {
            arbiter.peerInSync(node.heardNanos().orElseThrow());
        }
        if (node.record().isPresent() && node.name().isPresent()) {
            Nonce volume = node.record().get().identity().pair();
            Optional<Membership> known = node.membership();
            boolean current = known.isPresent() && arbiter.confirms(volume, known.get());
            unchangedPolls = current && known.equals(reported) ? unchangedPolls + 1 : 0;
            if (unchangedPolls % REPORT_POLLS == 0) {
                reported = current ? known : arbiter.membership(volume);
                actor.post(new Event.MembershipRead(reported));
            }
        }
        if (node.record().isEmpty()) {
            arbiter.ping();
        } else if (node.hasMembers()) {
            return null;
        } else if (node.keepsLease()) {
            arbiter.renew(node.record().get().identity().pair())
                    .ifPresent(grant -> actor.post(new Event.GrantRead(grant)));
        } else if (arbiter.watch(node.record().get().identity().pair()) || !inSync) {
            pollsWithoutLease = 0;
        } else if (++pollsWithoutLease >= POLLS_WITHOUT_LEASE_MAX) {
            return "the primary holds no lease in etcd; check that it reaches the same cluster as this node";
        }
        return null;
    }

    private static String reason(Exception failure) {
        return failure instanceof IOException ? String.valueOf(failure.getMessage()) : "etcd client: " + failure;
    }

    @Override
    public void close() {
        closed = true;
        keeper.interrupt();
        arbiter.close();
    }
}
