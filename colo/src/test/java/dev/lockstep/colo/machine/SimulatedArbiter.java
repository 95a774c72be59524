package dev.lockstep.colo.machine;

import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The simulated etcd cluster. Requests and replies may be lost, and a request may take effect late.
final class SimulatedArbiter {
    /// Whether every reply is lost.
    boolean losesReplies;

    private final World<?> world;

    /// A pair's last grant, and the number of its grants.
    private Optional<Claim.Grant> granted = Optional.empty();

    private int revision;

    /// A delayed request that may still arrive.
    private @Nullable Runnable late;

    SimulatedArbiter(World<?> world) {
        this.world = world;
    }

    /// Delivers the reply to a claim, unless either is lost. Clock skew is unbounded, so a lease can expire at any
    /// time.
    void arbitrate(Host host, long ticket, Claim claim) {
        if (late != null && world.chance(50)) {
            late.run();
            late = null;
        }
        Optional<Event.FailureSource> obstacle = claim.obstacle(granted, world.chance(50));
        int seen = revision;
        Runnable grant = () -> {
            if (obstacle.isEmpty() && revision == seen) {
                granted = Optional.of(claim.grant());
                revision++;
            }
        };
        if (world.chance(20)) {
            late = grant;
            if (host.is(Role.PRIMARY)) {
                world.hit(Probe.WRITES_SUSPENDED_WITHOUT_ARBITER);
            }
            host.step(new Event.Failed(ticket, Event.FailureSource.ARBITER, "out of reach"));
            return;
        }
        grant.run();
        Optional<Event.FailureSource> failure =
                losesReplies || world.chance(10) ? Optional.of(Event.FailureSource.ARBITER) : obstacle;
        host.step(failure.<Event>map(source -> new Event.Failed(ticket, source, "not granted"))
                .orElseGet(() -> new Event.Done(ticket)));
    }

    /// Lets a primary read the last grant, as it does when it renews its lease.
    void readGrant(Host host) {
        if (host.is(Role.PRIMARY)) {
            granted.ifPresent(grant -> world.post(host, new Event.GrantRead(grant)));
        }
    }

    /// Whether a node of a pair would be allowed to continue without its peer.
    boolean wouldGrant(Host host) {
        DurableRecord record = host.up().record().orElseThrow();
        return new Claim(record.identity(), record.role(), Claim.Terms.UNLESS_TAKEN)
                .obstacle(granted, false)
                .isEmpty();
    }
}
