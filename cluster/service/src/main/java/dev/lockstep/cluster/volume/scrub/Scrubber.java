package dev.lockstep.cluster.volume.scrub;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.ScrubPriority;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubSchedule;
import dev.lockstep.scrub.ScrubSettings;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.ToLongFunction;
import java.util.stream.Collectors;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Scrubs the volumes of which this host is the primary, one step of one volume at a time, so that they share the rate.
/// It pauses without etcd, which holds the results. Thread-safe.
public final class Scrubber implements Loop.Step {
    /// The interval while a volume lacks checksums, is due soon, or is due and cannot be scrubbed yet.
    private static final Duration POLL_INTERVAL = Duration.ofSeconds(1);

    /// The interval while nothing is due sooner. A change of the view ends it.
    private static final Duration IDLE_INTERVAL = Duration.ofSeconds(30);

    /// How long a volume is skipped after a step has failed.
    private static final Duration RETRY_DELAY = Duration.ofSeconds(10);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;

    /// The volumes of which this host is the primary, by the ID of their membership record.
    private final Map<String, VolumeScrub> scrubs = new ConcurrentHashMap<>();

    /// When this host first saw each volume, by its ID. Used only by the loop.
    private Map<String, Long> seenMs = Map.of();

    /// The volumes whose last step has failed, by ID. Used only by the loop.
    private final Map<String, Failure> failures = new HashMap<>();

    /// The end of the pause that keeps the rate. Used only by the loop.
    private Deadline nextStep = Deadline.after(Duration.ZERO);

    private record Failure(String reason, Deadline retry) {}

    public Scrubber(LocalHost host) {
        this.host = host;
    }

    @Override
    public Duration run() throws IOException, InterruptedException {
        if (!nextStep.hasPassed()) {
            return nextStep.left();
        }
        ClusterView view = host.view();
        if (!view.isCurrent() || !host.isMember(view)) {
            return POLL_INTERVAL;
        }
        long nowMs = Time.now().toEpochMilli();
        Collection<VolumeRecord> all = view.catalog().volumes().values();
        Map<String, Long> before = seenMs;
        seenMs = all.stream()
                .collect(Collectors.toMap(VolumeRecord::id, it -> before.getOrDefault(it.id(), nowMs), Math::min));
        failures.keySet().retainAll(seenMs.keySet());
        List<VolumeRecord> own = all.stream().filter(it -> isPrimary(view, it)).toList();
        scrubs.keySet().retainAll(own.stream().map(VolumeRecord::membershipId).collect(Collectors.toSet()));
        for (VolumeRecord volume : own) {
            VolumeScrub scrub = scrub(view, volume);
            if (view.hasOneCopy(volume)) {
                scrub.forgetDifference();
            }
            scrub.save();
        }
        ScrubSettings settings = view.catalog().scrubSettings();
        Map<VolumeRecord, Long> times = own.stream().collect(Collectors.toMap(it -> it, it -> dueMs(view, it, nowMs)));
        ToLongFunction<VolumeRecord> dueMs = it -> Objects.requireNonNull(times.get(it));
        List<VolumeRecord> due = own.stream()
                .filter(it -> dueMs.applyAsLong(it) <= nowMs && !hasJustFailed(it))
                .filter(it -> canScrub(view.membership(it).orElseThrow()))
                .sorted(Comparator.comparingLong(dueMs))
                .toList();
        for (VolumeRecord volume : due) {
            Optional<MemberNode> node = primary(volume).filter(it -> isAtRest(it.status()));
            if (node.isPresent()) {
                nextStep = Deadline.after(step(settings, volume, scrub(view, volume), node.get()));
                return nextStep.left();
            }
        }
        long idleMs = IDLE_INTERVAL.toMillis();
        return own.stream()
                        .anyMatch(it -> dueMs.applyAsLong(it) <= nowMs + idleMs
                                || uncheckedReplica(it).isPresent())
                ? POLL_INTERVAL
                : IDLE_INTERVAL;
    }

    private boolean isPrimary(ClusterView view, VolumeRecord volume) {
        return volume.origin() == null
                && view.membership(volume)
                        .filter(it -> it.primary().equals(host.name()))
                        .isPresent();
    }

    /// The last replica in sync is spared while the volume has others, which it is about to rebuild.
    private static boolean canScrub(Membership membership) {
        return membership.inSync().size() > 1 || membership.members().size() == 1;
    }

    private long dueMs(ClusterView view, VolumeRecord volume, long nowMs) {
        VolumeScrub scrub = scrub(view, volume);
        ScrubRecord record = scrub.record();
        Membership membership = view.membership(volume).orElseThrow();
        boolean hasNewVoter = record.differingBytes() > 0
                && primary(volume).filter(scrub::hasNewVoter).isPresent();
        if (ScrubPriority.isUrgent(record, membership, hasNewVoter, undecidedBytes(volume))) {
            return 0;
        }
        ScrubSettings settings = view.catalog().scrubSettings();
        if (!settings.isEnabled()) {
            return Long.MAX_VALUE;
        }
        return membership.inSync().stream()
                        .flatMap(it -> ReplicaDrive.of(view.catalog(), it, volume).stream())
                        .anyMatch(it -> ScrubPriority.isEndangered(record, RepairRecord.of(view.catalog(), it), nowMs))
                ? record.completedMs()
                : ScrubPriority.dueMs(settings, record, seenMs.getOrDefault(volume.id(), nowMs), nowMs);
    }

    /// Returns in how many bytes the computation of missing checksums has found the replicas different.
    private long undecidedBytes(VolumeRecord volume) {
        return uncheckedReplica(volume)
                .map(node -> node.status().health())
                .map(Status.Health::verification)
                .map(it -> it.differingBytes())
                .orElse(0L);
    }

    /// Returns this host's replica of a volume, if it lacks some checksums.
    private Optional<MemberNode> uncheckedReplica(VolumeRecord volume) {
        return host.nodes()
                .replica(volume.selector())
                .filter(node ->
                        node.integrity().filter(it -> it.uncheckedBytes() > 0).isPresent());
    }

    private boolean hasJustFailed(VolumeRecord volume) {
        Failure failure = failures.get(volume.id());
        return failure != null && !failure.retry().hasPassed();
    }

    /// A resync comes first: it restores redundancy, and its target has a vote afterwards.
    private static boolean isAtRest(Status status) {
        return !status.holdsWrites() && status.sync() == null;
    }

    /// Returns this host's replica of a volume, if it runs as the primary.
    private Optional<MemberNode> primary(VolumeRecord volume) {
        return host.nodes().replica(volume.selector()).filter(node -> {
            Status status = node.status();
            return status.role() == Role.PRIMARY
                    && Objects.equals(status.health().pairId(), volume.membershipId());
        });
    }

    private VolumeScrub scrub(ClusterView view, VolumeRecord volume) {
        return scrubs.computeIfAbsent(
                Objects.requireNonNull(volume.membershipId()),
                id -> new VolumeScrub(volume.name(), id, host, view.scrub(volume)));
    }

    private Duration step(ScrubSettings settings, VolumeRecord volume, VolumeScrub scrub, MemberNode node)
            throws InterruptedException {
        long began = Time.nanos();
        long dataBytes = settings.bytesPerSecond();
        try {
            dataBytes = scrub.scrub(node, settings.bytesPerSecond());
            scrub.save();
            failures.remove(volume.id());
        } catch (IOException e) {
            Failure failure = new Failure(String.valueOf(e.getMessage()), Deadline.after(RETRY_DELAY));
            Failure previous = failures.put(volume.id(), failure);
            if (previous == null || !previous.reason().equals(failure.reason())) {
                LOG.warn("{}: the scrub was interrupted, and continues later: {}", volume.name(), failure.reason());
            }
        }
        return ScrubSchedule.pause(settings, dataBytes, Time.since(began));
    }

    /// Runs a step of `volume verify` on this host's replica.
    public VerifyStep verify(ClusterView view, VolumeRecord volume, VerifyRequest request)
            throws IOException, InterruptedException {
        MemberNode node = primary(volume)
                .orElseThrow(
                        () -> new IOException("cannot verify the volume '%s': %s is no longer its primary; try again"
                                .formatted(volume.name(), host.name())));
        VolumeScrub scrub = scrub(view, volume);
        VerifyStep step = scrub.verify(node, request);
        Side.Verified verified = step.verified();
        try {
            if (view.isCurrent()) {
                scrub.save();
                boolean _ = verified.endBytes() < verified.diskBytes()
                        || host.store().await(it -> it.scrub(volume).equals(scrub.record()), POLL_INTERVAL);
            }
        } catch (IOException e) {
            LOG.debug("{}: the result of the verification is stored later: {}", volume.name(), e.getMessage());
        }
        return step;
    }
}
