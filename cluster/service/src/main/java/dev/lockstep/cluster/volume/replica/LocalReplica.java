package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.DriveChoice;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.host.SpaceCheck;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.Reserve;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.runtime.Backoff;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs this host's replica of the volume with one name, and restarts it after a failure.
///
/// [#failure], [#damage], [#integrity], [#statelessImage] and [#report] may be called from any thread, and the
/// rest only by the volume's worker.
final class LocalReplica {
    private static final Duration RESTART_MIN = Duration.ofSeconds(2);
    private static final Duration RESTART_MAX = Duration.ofSeconds(30);
    private static final Duration STOP_POLL_INTERVAL = Duration.ofSeconds(1);
    private static final Duration START_MAX = Duration.ofSeconds(30);
    private static final Duration IMAGE_CHECK_INTERVAL = Duration.ofSeconds(10);
    private static final String NO_SPACE =
            "its pool has no space for the replica, which catches up when there is; add space, or run `lockstep volume move`";
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final String name;
    private final LocalHost host;
    private final Nodes nodes;
    private final ReplicaOverlays clones;
    private final IntegrityWatch integrity;
    private volatile @Nullable String failure;

    /// The reserve that the running replica keeps; null while none runs.
    private volatile @Nullable Reserve reserve;

    /// The image, if it had data and no valid state at the last start.
    private volatile @Nullable String statelessImage;

    private boolean started;

    /// The copy that follows the running node; null if there is none.
    private @Nullable ReplicaCopy copy;

    /// The drive on which a start is in progress; otherwise null.
    private volatile @Nullable Drive startingOn;

    /// The drive of the last start; null after a stop.
    private @Nullable Drive startedOn;

    /// The [Time#nanos] of the first failure since the replica was last in sync.
    private OptionalLong failingSince = OptionalLong.empty();

    /// Grows with each failure since the replica was last in sync.
    private final Backoff restarts = new Backoff(RESTART_MIN, RESTART_MAX);

    private Deadline nextRestart = Deadline.after(Duration.ZERO);
    private Deadline nextImageCheck = Deadline.after(Duration.ZERO);

    LocalReplica(String name, LocalHost host, ReplicaHooks hooks) {
        this.name = name;
        clones = hooks.overlays();
        this.host = host;
        this.nodes = host.nodes();
        integrity = new IntegrityWatch(name, host, hooks.snapshots());
    }

    IntegrityWatch integrity() {
        return integrity;
    }

    /// Returns why the replica does not work; null if it does, or there is none.
    @Nullable
    String failure() {
        return failure == null && lacksSpace() ? NO_SPACE : failure;
    }

    /// Describes a start that waits for a hung drive, and blocks the volume's worker. Thread-safe.
    Optional<String> hungStart() {
        return Optional.ofNullable(startingOn)
                .filter(Drive::isUnresponsive)
                .map(it ->
                        "the start of the replica hangs on the drive %s, so it cannot be rebuilt on this host; repair the drive, or reboot the host"
                                .formatted(it.path()));
    }

    /// Returns the reserve of the running replica. Thread-safe.
    Optional<Reserve> reserve() {
        return Optional.ofNullable(reserve);
    }

    /// Whether the volume continues without this replica because its pool is full.
    private boolean lacksSpace() {
        Reserve kept = reserve;
        return kept != null && kept.isExhausted() && ReplicaSpace.isLeftOut(host.name(), nodes.replica(name));
    }

    /// Returns the time since the first failure after the replica was last in sync.
    Duration failingFor() {
        long now = Time.nanos();
        return Duration.ofNanos(now - failingSince.orElse(now));
    }

    /// Describes the damage to the image that no resync has repaired yet; null if there is none.
    @Nullable
    String damage() {
        return nodes.replica(name)
                .flatMap(MemberNode::damage)
                .map("the replica is damaged, and needs a resync from a good copy: "::concat)
                .orElse(null);
    }

    /// Describes the copy of the snapshot from which the volume was cloned; empty if there is none to copy.
    Optional<String> cloneProgress() {
        return clones.progress(name);
    }

    /// Returns the path of an image that has data, but no state with which its replica could serve; otherwise null.
    @Nullable
    String statelessImage() {
        boolean lacksState =
                nodes.replica(name).map(it -> it.membership().isEmpty()).orElse(failure != null);
        return lacksState ? statelessImage : null;
    }

    boolean isUpToDate() {
        return failure() == null
                && nodes.replica(name)
                        .flatMap(MemberNode::copyStatus)
                        .filter(it -> it.disk() == DiskState.UP_TO_DATE)
                        .isPresent();
    }

    /// Lets the next [#keepRunning] restart a replica that has failed.
    void retry() {
        nextRestart = Deadline.after(Duration.ZERO);
    }

    boolean isStarted() {
        return started;
    }

    /// Returns the running node, which it starts if necessary. There is none after a [#failure], and for a surplus
    /// replica that does not exist.
    Optional<MemberNode> keepRunning(VolumeRecord volume, List<Member> members) throws InterruptedException {
        long now = Time.nanos();
        try {
            if (failure == null && started && host.pool().driveOf(volume).equals(Optional.ofNullable(startedOn))) {
                check(volume);
            } else if (failure == null || nextRestart.hasPassed()) {
                // A start on a hung disk does not return.
                host.setFailing(volume.id(), failingSince.orElse(now + START_MAX.toNanos()));
                start(volume, members);
            }
        } catch (IOException | IllegalArgumentException e) {
            if (!String.valueOf(e.getMessage()).equals(failure)) {
                LOG.error("{}: the replica has failed: {}", name, e.getMessage());
                host.record(ClusterEvent.of(
                                "replica", "the replica on %s has failed: %s".formatted(host.name(), e.getMessage()))
                        .onVolume(name));
            }
            failure = String.valueOf(e.getMessage());
            nextRestart = Deadline.after(restarts.next());
        } finally {
            startingOn = null;
        }
        if (failure() == null) {
            host.clearFailing(volume.id());
        } else {
            failingSince = OptionalLong.of(failingSince.orElse(now));
            host.setFailing(volume.id(), failingSince.getAsLong());
        }
        return nodes.replica(name).filter(_ -> failure == null);
    }

    private void start(VolumeRecord volume, List<Member> members) throws IOException, InterruptedException {
        started = false;
        closeCopy();
        stopNode();
        integrity.reset();
        if (ReplicaDrive.recorded(host.view().catalog(), host.name(), volume)
                .filter(ReplicaDrive::isSwitching)
                .isPresent()) {
            throw new IOException("it was changing its drive, and starts when etcd has recorded on which; start etcd");
        }
        if (host.pool().driveOf(volume).isEmpty()
                && !volume.hosts().contains(host.name())
                && host.pool().usableDrives().stream().noneMatch(it -> it.holds(volume))) {
            failure = null;
            return;
        }
        Drive drive = new DriveChoice(host).place(volume);
        startedOn = drive;
        startingOn = drive;
        Optional<Pool.Replica> found = drive.find(volume);
        statelessImage = found.isPresent() && drive.lineage(volume).isEmpty()
                ? drive.imageWithData(volume).map(Path::toString).orElse(null)
                : null;
        if (found.isPresent() || volume.hosts().contains(host.name())) {
            if (found.isEmpty()) {
                SpaceCheck.requireReplica(host, host.view(), volume, host.name())
                        .announce();
            }
            Pool.Replica files = found.isPresent() ? found.get() : drive.create(volume);
            // A volume has a limited number of members, and the list must have this host.
            List<Member> listed = members.stream()
                    .filter(it ->
                            it.name().equals(host.name()) || volume.hosts().contains(it.name()))
                    .toList();
            boolean isThin = drive.isThin(volume);
            Reserve kept = new Reserve(
                    () -> spaceAt(drive, volume, files.image()),
                    () -> ReplicaSpace.purpose(host.view(), host.name(), volume, nodes.replica(name)));
            reserve = kept;
            nodes.startReplica(new Nodes.Setup(
                    name,
                    listed,
                    files.image(),
                    files.format(),
                    files.state(),
                    clones.open(volume, files, kept::guard),
                    kept.guardSnapshots(() -> spaceAt(drive, volume, files.state()), this::mayUseRedoLog),
                    disk -> isThin ? kept.guard(disk) : disk,
                    host.config().heartbeatTimeout()));
            clones.start(name);
            started = true;
            nextImageCheck = Deadline.after(IMAGE_CHECK_INTERVAL);
        }
        failure = null;
    }

    /// Releases of earlier formats would ignore the log after a crash, so it waits until the catalog excludes them.
    private boolean mayUseRedoLog() {
        return host.view().catalog().format() >= HostVersion.OLDEST_FORMAT && !clones.isAttached(name);
    }

    private Pool.Space spaceAt(Drive drive, VolumeRecord volume, Path file) {
        return host.pool().expectedWrites().available(volume, drive.spaceAt(file));
    }

    private void check(VolumeRecord volume) throws IOException, InterruptedException {
        MemberNode node = nodes.replica(name)
                .orElseThrow(() -> new IOException(nodes.failure(name).orElse("it has stopped")));
        clones.check(volume);
        Status status = node.status();
        Reserve kept = reserve;
        // A primary with a full pool hands over as after a disk failure, and rejoins without a restart.
        boolean full = kept != null && kept.isExhausted() && status.state() != State.FAILED;
        // A damaged primary has no successor. It serves the rest of its data, which it would not do after a restart.
        boolean keepsRole = status.role() == Role.PRIMARY && node.damage().isPresent();
        if (!full && !keepsRole && status.health().disk() == DiskState.FAILED) {
            throw new IOException(Objects.requireNonNullElse(status.error(), "its disk has failed"));
        }
        if (status.state() == State.RUNNING) {
            failingSince = OptionalLong.empty();
            restarts.reset();
            Optional.ofNullable(kept).ifPresent(Reserve::reset);
            // Only while other copies are in sync: an open image that was deleted can still be the source of a rebuild.
            if (nextImageCheck.hasPassed()
                    && node.membership().filter(it -> it.inSync().size() > 1).isPresent()) {
                nextImageCheck = Deadline.after(IMAGE_CHECK_INTERVAL);
                Drive drive = host.pool().requireDrive(volume);
                if (!drive.isUnresponsive() && drive.find(volume).isEmpty()) {
                    throw new IOException("its image has been deleted");
                }
            }
        }
    }

    /// Stops the replica, if it runs. The name stays attached.
    void stop(VolumeRecord volume) throws IOException, InterruptedException {
        closeCopy();
        stopForCopy(volume);
    }

    /// Stops the replica, and leaves its copy open for the caller to finish.
    void stopForCopy(VolumeRecord volume) throws IOException, InterruptedException {
        forget(volume);
        stopNode();
    }

    /// Begins a copy of the running replica. It is closed when the replica stops or restarts.
    ReplicaCopy startCopy(Nodes.CopySetup setup) throws IOException {
        ReplicaCopy begun = nodes.copyReplica(name, setup);
        copy = begun;
        return begun;
    }

    boolean isCopying() {
        return copy != null;
    }

    void closeCopy() {
        Optional.ofNullable(copy).ifPresent(ReplicaCopy::close);
        copy = null;
    }

    private void stopNode() throws IOException, InterruptedException {
        var _ = integrity.sample();
        end(() -> clones.stop(name, () -> nodes.stopReplica(name)));
    }

    /// Stops the replica, if it runs, and disconnects the volume's clients.
    void detach(VolumeRecord volume) throws IOException, InterruptedException {
        closeCopy();
        forget(volume);
        end(() -> clones.stop(name, () -> nodes.detach(name)));
        integrity.reset();
    }

    /// Runs a stop of the node, and gives the node up if its drive hangs.
    private void end(Task.Action stop) throws IOException, InterruptedException {
        Drive drive = startedOn;
        startedOn = null;
        if (drive == null) {
            stop.run();
            return;
        }
        Task<Boolean> stopping = Task.start(name, () -> {
            stop.run();
            return true;
        });
        while (!stopping.join(STOP_POLL_INTERVAL)) {
            if (drive.isUnresponsive()) {
                // Files that may still change must not be copied.
                closeCopy();
                nodes.abandonReplica(name);
                return;
            }
        }
        boolean _ = stopping.await();
    }

    private void forget(VolumeRecord volume) {
        started = false;
        failure = null;
        reserve = null;
        failingSince = OptionalLong.empty();
        restarts.reset();
        host.clearFailing(volume.id());
    }

    /// Describes the running node; empty if there is none, or it has no membership record yet.
    Optional<HostReport.NodeReport> report() {
        return nodes.replica(name).flatMap(node -> node.membership().map(it -> describe(node, it)));
    }

    private HostReport.NodeReport describe(MemberNode node, Membership membership) {
        Status status = node.status();
        Set<String> inSync = new TreeSet<>();
        Map<String, HostReport.Progress> resyncs = new TreeMap<>();
        for (MemberStatus member : status.role() == Role.PRIMARY ? node.members() : List.<MemberStatus>of()) {
            String other = member.member().name();
            if (member.condition() == MemberStatus.Condition.IN_SYNC) {
                inSync.add(other);
            } else if (member.condition() == MemberStatus.Condition.SYNCING) {
                resyncs.put(other, progress(status, other));
            }
        }
        if (damage() != null) {
            inSync.remove(host.name());
        }
        NodeFacts facts = new NodeFacts(
                status.role() == Role.PRIMARY,
                membership,
                inSync,
                status.disks().getFirst().sizeBytes());
        String waitingFor = status.health().clients().waitingFor();
        return new HostReport.NodeReport(
                facts,
                status.holdsWrites(),
                waitingFor,
                resyncs,
                node.copyStatus().orElseThrow(),
                node.checksumWarning().orElse(null));
    }

    private static HostReport.Progress progress(Status status, String member) {
        return status.members().stream()
                .filter(it -> it.name().equals(member))
                .findFirst()
                .map(Status.Replica::sync)
                .map(sync -> new HostReport.Progress(sync.copiedBytes(), sync.totalBytes()))
                .orElse(new HostReport.Progress(0, 0));
    }
}
