package dev.lockstep.cluster.volume.scrub;

import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.volume.DeletionRule;
import dev.lockstep.colo.Side.SnapshotFault;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.runtime.Backoff;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubRecord.Pass;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Keeps the [ScrubRecord] of a volume while this host is its primary. Thread-safe.
///
/// A result and a new difference are stored at once. Progress is stored at doubling intervals, so a failover loses at
/// most half of this host's work, and a long scrub writes to etcd only every few minutes.
final class VolumeScrub {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final String name;
    private final String membershipId;
    private final LocalHost host;

    /// Admits one step or store at a time. Guards every change of the fields below.
    private final Semaphore turn = new Semaphore(1, true);

    private volatile ScrubRecord record;
    private volatile ScrubRecord stored;

    /// The pass of `volume verify`.
    private Pass requested = Pass.NEW;

    // The members that have taken part in every step of each pass. None is known for the steps of another primary.
    private Set<String> scrubbedMembers = Set.of();
    private Set<String> requestedMembers = Set.of();

    /// The members that have taken part in the whole last pass, and have been in sync since. It needs no turn.
    private final AtomicReference<Set<String>> compared = new AtomicReference<>(Set.of());

    private final Backoff saves = new Backoff(Duration.ofSeconds(1), Duration.ofMinutes(5));
    private Deadline nextSave = Deadline.after(saves.next());

    VolumeScrub(String name, String membershipId, LocalHost host, ScrubRecord stored) {
        this.name = name;
        this.membershipId = membershipId;
        this.host = host;
        this.stored = stored;
        this.record = stored;
    }

    ScrubRecord record() {
        return record;
    }

    /// Whether a member in sync has missed a part of the last pass, or has been away since. It does not block.
    boolean hasNewVoter(MemberNode node) {
        Set<String> inSync = inSync(node);
        return !compared.updateAndGet(it -> common(it, inSync)).equals(inSync);
    }

    private static Set<String> inSync(MemberNode node) {
        return node.members().stream()
                .filter(it -> it.condition() == MemberStatus.Condition.IN_SYNC)
                .map(it -> it.member().name())
                .collect(Collectors.toSet());
    }

    private static Set<String> common(Set<String> some, Set<String> others) {
        return some.stream().filter(others::contains).collect(Collectors.toSet());
    }

    /// Drops the known difference of a volume that has one copy left, so that it does not apply to later copies.
    void forgetDifference() throws InterruptedException {
        if (record.differingBytes() > 0) {
            turn.acquire();
            record = new ScrubRecord(record.completedMs(), Pass.NEW, Pass.NEW);
            turn.release();
        }
    }

    /// Continues the scrub, and returns how much of each replica it has read.
    long scrub(MemberNode node, long dataBytesMax) throws IOException, InterruptedException {
        turn.acquire();
        try {
            Pass before = record.current();
            if (before.endBytes() == 0) {
                scrubbedMembers = inSync(node);
                saves.reset();
                nextSave = Deadline.after(saves.next());
            }
            VerifyStep step = run(node, VerifyRequest.scrub(before.endBytes(), dataBytesMax));
            Pass pass = extend(before, step);
            scrubbedMembers = common(scrubbedMembers, inSync(node));
            record = isLast(step)
                    ? complete(keepDifference(node, pass, scrubbedMembers), scrubbedMembers)
                    : new ScrubRecord(record.completedMs(), record.last(), pass);
            return step.dataBytes();
        } finally {
            turn.release();
        }
    }

    /// Runs a step of `volume verify`. Consecutive steps over the whole volume count as a scrub.
    VerifyStep verify(MemberNode node, VerifyRequest request) throws IOException, InterruptedException {
        turn.acquire();
        try {
            Set<String> members = request.offset() == 0 ? inSync(node) : requestedMembers;
            VerifyStep step = run(node, request);
            Pass before = request.offset() == 0 ? Pass.NEW : requested;
            if (before.endBytes() == request.offset()) {
                requested = extend(before, step);
                requestedMembers = common(members, inSync(node));
                if (isLast(step)) {
                    record = complete(
                            request.preferred().isPresent()
                                    ? requested
                                    : keepDifference(node, requested, requestedMembers),
                            requestedMembers);
                    requested = Pass.NEW;
                }
            }
            return step;
        } finally {
            turn.release();
        }
    }

    private VerifyStep run(MemberNode node, VerifyRequest request) throws IOException {
        VolumeRecord volume = host.view().catalog().volumes().get(name);
        boolean votes = volume != null
                && node.membership()
                        .filter(it -> DeletionRule.trustsMajority(volume, it))
                        .isPresent();
        return node.verify(votes ? request : request.withoutVote());
    }

    /// Carries the last known difference over to a pass that leaves out a member, whose copy may be the right one.
    private Pass keepDifference(MemberNode node, Pass pass, Set<String> members) {
        boolean coversAll = node.membership()
                .filter(it -> it.members().stream()
                        .map(Member::name)
                        .allMatch(member ->
                                members.contains(member) || it.newcomers().contains(member)))
                .isPresent();
        long unseen = record.differingBytes() - pass.differingBytes();
        return coversAll || unseen <= 0 ? pass : pass.plus(pass.endBytes(), 0, unseen, List.of());
    }

    private static boolean isLast(VerifyStep step) {
        return step.verified().endBytes() >= step.verified().diskBytes();
    }

    private Pass extend(Pass pass, VerifyStep step) {
        List<String> hosts = Stream.concat(
                        step.verified().votes().stream()
                                .filter(vote -> vote.majority() && step.repairedBytes() > 0)
                                .flatMap(vote -> vote.minority().stream()),
                        step.verified().snapshots().stream()
                                .filter(fault -> fault.outcome().equals(SnapshotFault.REPAIRED))
                                .flatMap(fault -> fault.members().stream()))
                .distinct()
                .toList();
        if (!hosts.isEmpty()) {
            LOG.warn(
                    "{}: repaired {} damaged bytes on {}; check the disks there",
                    name,
                    step.repairedBytes(),
                    String.join(", ", hosts));
        }
        hosts.stream()
                .filter(it -> !pass.repairedHosts().contains(it))
                .forEach(it -> recordEvent(
                        ClusterEvent.of("repair", "repaired damaged data on %s; check its disk".formatted(it))
                                .onHost(it)));
        return pass.plus(step.verified().endBytes(), step.repairedBytes(), step.differingBytes(), hosts);
    }

    private ScrubRecord complete(Pass pass, Set<String> members) {
        compared.set(members);
        if (pass.differingBytes() > 0) {
            LOG.error("{}: the replicas differ in {} bytes; see `lockstep volume status`", name, pass.differingBytes());
            recordEvent(ClusterEvent.of(
                    "repair",
                    "the replicas differ in %d bytes; see `lockstep volume status`".formatted(pass.differingBytes())));
        }
        return new ScrubRecord(Time.now().toEpochMilli(), pass, Pass.NEW);
    }

    private void recordEvent(ClusterEvent event) {
        host.events().record(event.onVolume(name));
    }

    /// Stores the record if that is due.
    void save() throws IOException, InterruptedException {
        if (record.equals(stored)) {
            return;
        }
        turn.acquire();
        try {
            if (record.completedMs() != stored.completedMs()
                    || (record.differingBytes() > 0) != (stored.differingBytes() > 0)
                    || (!record.equals(stored) && nextSave.hasPassed())) {
                host.store().storeScrub(membershipId, record);
                stored = record;
                nextSave = Deadline.after(saves.next());
            }
        } finally {
            turn.release();
        }
    }
}
