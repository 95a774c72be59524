package dev.lockstep.colo;

import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.Culprit;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import java.io.IOException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// What one side has to do with its arbiter: it claims, and while it leads it keeps a lease.
final class Arbitration implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final long RENEWAL_NANOS = TimeUnit.SECONDS.toNanos(Arbiter.LEASE_SECONDS) / 3;

    private static final String CONSEQUENCE = "; meanwhile neither node can continue without its peer automatically";

    /// After this many polls without a lease, a secondary that is in sync reports that it is missing.
    private static final int POLLS_WITHOUT_LEASE_MAX = 10;

    private final Arbiter arbiter;
    private final @Nullable Fence fence;
    private final Actor actor;
    private final Thread keeper = Thread.ofVirtual().name("colo-arbiter").unstarted(this::keepLease);
    /// Why it cannot be asked; null if it can.
    private volatile @Nullable String trouble;

    /// Why the last claim was not granted; null if it was.
    private volatile @Nullable String refusal;

    private volatile boolean closed;

    /// Used only by the keeper thread.
    private int pollsWithoutLease;

    Arbitration(ArbiterOptions options, Actor actor) throws IOException {
        this.arbiter = new EtcdArbiter(options);
        this.fence = options.fence() == null ? null : new Fence(options.fence());
        this.actor = actor;
    }

    /// Begins to keep the lease.
    void start() {
        keeper.start();
    }

    /// Why this side does not go on without the other, or could not; null if it does, or could.
    @Nullable
    String trouble() {
        return refusal != null && actor.node().state() == State.DEGRADED ? refusal : trouble;
    }

    /// Claims, behind the back of who asks, and posts the outcome.
    void ask(long ticket, Claim claim) {
        Thread.ofVirtual().name("colo-claim-" + ticket).start(() -> actor.post(ask(claim, ticket)));
    }

    private Event ask(Claim claim, long ticket) {
        try {
            if (fence != null && claim.terms() == Claim.Terms.IF_PRIMARY_IS_GONE) {
                arbiter.check(claim);
                fence.run();
            }
            arbiter.grant(claim);
            refusal = null;
            return new Event.Done(ticket);
        } catch (IOException | RuntimeException e) {
            String reason = reason(e);
            refusal = reason;
            Culprit culprit = e instanceof Arbiter.Refusal no ? no.culprit : Culprit.ARBITER;
            return new Event.Failed(ticket, culprit, reason);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return new Event.Failed(ticket, Culprit.ARBITER, "interrupted");
        }
    }

    private void keepLease() {
        while (!closed) {
            Node node = actor.node();
            try {
                tell(poll(node));
            } catch (IOException | RuntimeException e) {
                tell(reason(e) + CONSEQUENCE);
            } catch (InterruptedException _) {
                return;
            }
            // A lease is renewed by the clock.
            LockSupport.parkNanos(RENEWAL_NANOS);
        }
    }

    /// Returns a warning for the operator, or null.
    private @Nullable String poll(Node node) throws IOException, InterruptedException {
        boolean inSync = node.state() == State.RUNNING && node.hearsPeer();
        if (inSync) {
            arbiter.peerInSync(node.liveness().heardNanos());
        }
        if (node.record().isEmpty()) {
            arbiter.ping();
        } else if (leads(node)) {
            arbiter.renew(node.record().get().identity().pair());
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

    private static boolean leads(Node node) {
        return node.role() == Role.PRIMARY
                && node.record().isPresent()
                && node.state() != State.WAITING
                && node.state() != State.FAILED;
    }

    private void tell(@Nullable String now) {
        if (now != null && trouble == null) {
            LOG.warn("{}", now);
        }
        trouble = now;
    }

    @Override
    public void close() {
        closed = true;
        keeper.interrupt();
        arbiter.close();
    }
}
