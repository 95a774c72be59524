package dev.lockstep.colo.machine;

import java.util.LinkedHashSet;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The simulated etcd cluster. Requests and replies may be lost, and a request may take effect late.
final class SimulatedArbiter {
    /// Whether every reply is lost.
    boolean losesReplies;

    /// Whether a membership record has been lost in this history.
    boolean hasLostData;

    /// The hosts that get no answer about the membership record.
    final Set<Host> unreachableFrom = new LinkedHashSet<>();

    private final World<?> world;
    private Optional<Membership> membership = Optional.empty();

    /// The last membership record that was stored, even if it has been lost since.
    private Optional<Membership> newest = Optional.empty();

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
        receiveLateRequest();
        Optional<Event.FailureSource> obstacle = membership.isPresent()
                ? Optional.of(Event.FailureSource.ARBITER)
                : claim.obstacle(granted, world.chance(50));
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

    private void receiveLateRequest() {
        if (late != null && world.chance(50)) {
            late.run();
            late = null;
        }
    }

    /// Carries out a compare-and-swap of the membership record, unless it is delayed or lost, and delivers the reply.
    void replaceMembership(Host host, Action.ReplaceMembership request) {
        receiveLateRequest();
        boolean compares = world.mutation.comparesRecord(host.up());
        Runnable swap = () -> {
            if ((membership.equals(request.expected()) || !compares)
                    && (request.next().version() > 1
                            || membership.isPresent()
                            || Claim.allowsMembers(request.history(), granted))) {
                world.trace(() -> "the arbiter stores " + request.next().format());
                membership = Optional.of(request.next());
                newest = membership;
                granted = Optional.of(Claim.closingGrant(request.history()));
                revision++;
            }
        };
        boolean delayed = !world.faultFree && world.chance(10);
        if (delayed) {
            late = swap;
        } else if (!unreachableFrom.contains(host)) {
            swap.run();
        }
        boolean answered = !delayed && !unreachableFrom.contains(host) && (world.faultFree || world.chance(90));
        world.post(
                host,
                answered
                        ? new Event.MembershipReplaced(request.ticket(), membership)
                        : new Event.Failed(request.ticket(), Event.FailureSource.ARBITER, "out of reach"));
    }

    /// Lets a node that has a record read the membership record, and a pair's primary the last grant.
    void read(Host host) {
        receiveLateRequest();
        if (!unreachableFrom.contains(host) && host.up().record().isPresent()) {
            world.post(host, new Event.MembershipRead(membership));
            if (!host.up().hasMembers()) {
                readGrant(host);
            }
        }
    }

    Optional<Membership> stored() {
        return membership;
    }

    Optional<Membership> newest() {
        return newest;
    }

    /// Goes back to an earlier record, as a cluster does that is restored from a backup.
    void restore(Optional<Membership> earlier) {
        world.trace(() -> "the arbiter is restored from a snapshot");
        membership = earlier;
        late = null;
    }

    /// Loses the membership record, as a cluster does that is created again.
    void loseData() {
        world.trace(() -> "the arbiter loses its data");
        hasLostData = true;
        membership = Optional.empty();
        late = null;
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
        return new Claim(record.identity(), record.role(), Claim.Terms.UNLESS_TAKEN, Optional.empty())
                .obstacle(granted, false)
                .isEmpty();
    }
}
