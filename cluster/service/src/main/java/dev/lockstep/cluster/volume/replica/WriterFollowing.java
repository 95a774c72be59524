package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceCheck;
import dev.lockstep.cluster.plan.Locality;
import dev.lockstep.cluster.plan.Planner;
import dev.lockstep.cluster.plan.WriterWatch;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Times the writer of one volume, so that the primary role and a replica move to its host.
///
/// [#sample] runs on the loop of [VolumeWorkers], and the rest on the volume's worker.
final class WriterFollowing {
    private static final Duration GUEST_INTERVAL_MAX = Duration.ofSeconds(10);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final String name;
    private final LocalHost host;
    private final WriterWatch watch = new WriterWatch();

    /// The [Time#nanos] since which the volume's guest has been running here without a replica.
    private OptionalLong guestSince = OptionalLong.empty();

    WriterFollowing(String name, LocalHost host) {
        this.name = name;
        this.host = host;
    }

    /// Looks at the writes since the last call, and returns whether the role may have to move to the writer. The
    /// host of a guest counts as writing, even while the guest only reads. It does not block.
    boolean sample(ClusterView view, VolumeRecord volume) {
        ServedVolume primary =
                host.nodes().served(name).filter(ServedVolume::isPrimary).orElse(null);
        Membership membership = primary == null ? null : view.membership(volume).orElse(null);
        if (primary == null || membership == null) {
            watch.reset();
            return false;
        }
        boolean fenced = !membership.writers().isEmpty();
        Optional<String> writer =
                (fenced ? Locality.guestHost(membership) : primary.writerHost()).filter(it -> !it.equals(host.name()));
        if (writer.isEmpty()) {
            watch.reset();
            return false;
        }
        return (fenced || primary.pollForwardedWrites())
                && watch.observe(writer.get(), Time.nanos())
                && membership.inSync().contains(writer.get());
    }

    /// Returns the other host that keeps writing to the volume, if this host is the primary.
    Optional<String> writer() {
        return watch.writer(Time.nanos());
    }

    /// Records that the primary role is about to move to a host.
    void beforeSwitchover(String successor) {
        if (writer().equals(Optional.of(successor))) {
            LOG.info("{}: the primary role follows the writer to {}", name, successor);
            watch.recordAttempt(Time.nanos());
        }
    }

    /// Moves a replica to this host once the volume's guest has been running here for `replace-after`.
    ///
    /// @return the delay until the next call
    Duration attractReplica(ClusterView view, VolumeRecord volume) throws InterruptedException {
        boolean wanted = Locality.wantsReplica(view, host.name(), volume);
        long now = Time.nanos();
        guestSince = wanted && host.nodes().clients(name) > 0
                ? OptionalLong.of(guestSince.orElse(now))
                : OptionalLong.empty();
        if (!wanted) {
            return Loop.UNTIL_WOKEN;
        }
        Duration delay = Duration.ofSeconds(view.catalog().settings().replaceAfterSeconds());
        if (now - guestSince.orElse(now) >= delay.toNanos()
                && !Planner.attract(view, host.name(), volume).changes().isEmpty()) {
            guestSince = OptionalLong.empty();
            try {
                var _ = SpaceCheck.requireReplica(host, view, volume, host.name());
                ClusterView after = host.store().update(latest -> Planner.attract(latest, host.name(), volume));
                after.catalog()
                        .current(volume)
                        .filter(it -> it.hosts().contains(host.name()))
                        .ifPresent(_ -> LOG.info("{}: a replica moves to this host, which runs its guest", name));
            } catch (IOException e) {
                LOG.info("{}: no replica moves to this host, which runs its guest: {}", name, e.getMessage());
            }
        }
        return delay.compareTo(GUEST_INTERVAL_MAX) < 0 ? delay : GUEST_INTERVAL_MAX;
    }
}
