package dev.lockstep.colo.actor;

import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.protocol.ArbiterComparison;
import java.io.IOException;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// A pair's use of its arbiter: it submits claims, keeps a lease on the primary, and watches that on the secondary.
final class PairArbitration implements Arbitration.Protocol {
    private static final long RENEWAL_NANOS = TimeUnit.SECONDS.toNanos(Arbiter.LEASE_SECONDS) / 3;

    /// After this many polls without a lease, a secondary that is in sync reports that it is missing.
    private static final int POLLS_WITHOUT_LEASE_MAX = 10;

    private final Arbiter arbiter;
    private final ArbiterComparison comparison;
    private final @Nullable Fence fence;
    private final Actor actor;
    private final MemberArbitration conversion;

    /// Why the last claim was not granted; null if it was.
    private volatile @Nullable String refusal;

    /// Used only by [#poll].
    private int pollsWithoutLease;

    /// @param conversion reads the membership record that ends the pair
    PairArbitration(
            ArbiterClient client,
            ArbiterComparison comparison,
            @Nullable Fence fence,
            Actor actor,
            MemberArbitration conversion) {
        this.arbiter = new EtcdArbiter(client);
        this.comparison = comparison;
        this.fence = fence;
        this.actor = actor;
        this.conversion = conversion;
    }

    /// Returns why the last claim was not granted; null if it was.
    @Nullable
    String refusal() {
        return refusal;
    }

    /// Submits a claim in the background, and posts the outcome.
    void ask(long ticket, Claim claim) {
        Thread.ofVirtual().name("colo-claim-" + ticket).start(() -> actor.post(ask(claim, ticket)));
    }

    private Event ask(Claim claim, long ticket) {
        try {
            if (claim.role() == Role.SECONDARY) {
                comparison.requireStoreOfPrimary();
            }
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
            String reason = Arbitration.reason(e);
            refusal = reason;
            FailureSource source = e instanceof Arbiter.Refusal no ? no.source : FailureSource.ARBITER;
            return new Event.Failed(ticket, source, reason);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return new Event.Failed(ticket, FailureSource.ARBITER, "interrupted");
        }
    }

    @Override
    public @Nullable String poll(ReplicaState node, Nonce pair) throws IOException, InterruptedException {
        boolean inSync = node.state() == State.RUNNING && node.isConnected();
        if (inSync) {
            arbiter.peerInSync(node.heardNanos().orElseThrow());
        }
        conversion.readRecord(node, pair);
        if (node.keepsLease()) {
            arbiter.renew(pair).ifPresent(grant -> actor.post(new Event.GrantRead(grant)));
        } else if (arbiter.watch(pair) || !inSync) {
            pollsWithoutLease = 0;
        } else if (++pollsWithoutLease >= POLLS_WITHOUT_LEASE_MAX) {
            return "the primary holds no lease in etcd; check that it reaches the same cluster as this node";
        }
        return null;
    }

    @Override
    public long pollNanos(ReplicaState node) {
        return RENEWAL_NANOS;
    }

    @Override
    public String consequence() {
        return "neither node can continue without its peer automatically";
    }
}
