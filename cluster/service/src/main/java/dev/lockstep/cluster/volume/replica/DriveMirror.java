package dev.lockstep.cluster.volume.replica;

import dev.lockstep.block.BlockException;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.HostPool;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.RebuildRules;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Moves this host's working replica of a volume to another of its drives. It mirrors the files while the replica
/// runs, and restarts the replica on the copy while the other members wait for it. The replica stays in sync.
///
/// No replica starts while its record is [ReplicaDrive#isSwitching]. A copy that is complete in that stage is
/// therefore current, and the record may name it. Used only by the volume's worker, apart from [#progress].
public final class DriveMirror {
    private static final Call<Restart, Nothing> AWAIT_RESTART = Call.internal(
            "x-host-await-restart",
            "Keeps a member that is about to restart in the in-sync set.",
            Restart.class,
            Nothing.class);

    /// How long the stopped replica waits for the rest of the copy, before it starts on its old drive again.
    private static final Duration FINISH_TIMEOUT = Duration.ofSeconds(20);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    public record Restart(
            @Argument("The volume's name and ID.") String name,
            @Argument("The host that restarts its replica.") String host) {}

    private final LocalHost host;
    private final HostPool pool;
    private final LocalReplica replica;
    private final DriveSelector selector;

    /// The last copy, which may have been closed.
    private @Nullable ReplicaCopy copy;

    /// The size of the volume when that copy began.
    private long copyBytes;

    /// What that copy has written, and the space that its source took when it began.
    private final AtomicLong writtenBytes = new AtomicLong();

    private volatile long dataBytes;

    /// Why the last move has failed, and when the next may begin.
    private String failure = "";

    private Deadline nextMove = Deadline.after(Duration.ZERO);

    DriveMirror(LocalHost host, LocalReplica replica, DriveSelector selector) {
        this.host = host;
        this.replica = replica;
        this.selector = selector;
        pool = host.pool();
    }

    /// Returns the command by which another host announces the restart of its replica.
    public static Command<?> command(LocalHost host) {
        return AWAIT_RESTART.perform(it -> host.nodes().awaitRestart(it.name(), it.host()));
    }

    /// Makes the next move prefer another drive, and delays it if there is none.
    void recordFailure(Drive target, String cause) {
        long seconds = Math.min(
                RebuildRules.delaySeconds(host.view(), selector.copyFailed(target) - 1),
                host.view().catalog().settings().replaceAfterSeconds());
        failure = "the last attempt has failed on the drive %s (%s); it is repeated after %d s"
                .formatted(target.path(), cause, seconds);
        nextMove = Deadline.after(Duration.ofSeconds(seconds));
    }

    /// Returns how far the last copy is. Thread-safe.
    HostReport.Progress progress() {
        long total = dataBytes;
        return new HostReport.Progress(Math.min(writtenBytes.get(), total), total);
    }

    /// Returns why no move may begin; empty if one may.
    Optional<String> obstacle(ClusterView view, VolumeRecord volume, Drive current) throws InterruptedException {
        if (!nextMove.hasPassed() && !selector.hasUntriedTarget(view, volume, current)) {
            return Optional.of(failure);
        }
        return Optional.of("the previous copy has not ended; check the kernel's log if that persists")
                .filter(_ -> copy != null && !copy.hasEnded());
    }

    /// Starts the copy that the replica's record has just announced.
    void begin(VolumeRecord volume, Drive current, Drive target) throws InterruptedException {
        try {
            writtenBytes.set(0);
            long usedBytes = pool.usedBytes(volume);
            dataBytes = usedBytes > 0 ? usedBytes : volume.sizeBytes();
            Pool.Replica from = current.find(volume).orElseThrow(() -> new IOException("the image has been deleted"));
            Pool.Replica to = target.prepare(volume);
            copyBytes = volume.sizeBytes();
            copy = replica.startCopy(new Nodes.CopySetup(from.image(), from.state(), to.image(), bytes -> {
                writtenBytes.addAndGet(bytes);
                if (target.spaceAt(target.path()).isFull()) {
                    throw new BlockException(BlockException.Kind.NO_SPACE, "the drive is full");
                }
            }));
            recordEvent(volume, "moving the replica on %s to its drive %s".formatted(host.name(), target.path()));
        } catch (IOException e) {
            fail(volume, target, e);
        }
    }

    /// Runs the next step of a recorded mirror.
    ///
    /// @throws IOException if the move waits, with the cause
    void advance(ClusterView view, VolumeRecord volume, ReplicaDrive record) throws IOException, InterruptedException {
        Drive target = pool.drives().stream()
                .filter(it -> it.id().equals(record.target()))
                .findFirst()
                .orElse(null);
        ReplicaCopy running = target == null ? null : runningCopy(view, volume, target);
        if (running == null || target == null) {
            replica.closeCopy();
            if (view.isCurrent()) {
                end(volume, record, target);
            }
        } else if (target.isUnresponsive()) {
            throw new IOException(
                    "the replica cannot leave the drive %s while its target %s does not respond; check the kernel's log, or remove that drive"
                            .formatted(pool.requireDrive(volume).path(), target.path()));
        } else if (view.isCurrent() && isReady(volume, running, target) && maySwitch(view, volume)) {
            switchDrive(view, volume, record, running, target);
        }
    }

    /// Returns the copy, if it follows the replica and is still wanted.
    private @Nullable ReplicaCopy runningCopy(ClusterView view, VolumeRecord volume, Drive target) {
        if (!replica.isCopying()) {
            return null;
        }
        // A drive that hangs may only be busy.
        if (!target.isUsable() && (!target.isUnresponsive() || pool.isLost(target))) {
            fail(volume, target, new IOException(target.fault()));
            return null;
        }
        boolean isWanted = volume.hosts().contains(host.name())
                && volume.sizeBytes() == copyBytes
                && selector.wantsToLeave(view, volume)
                && DriveRecord.find(view.catalog(), host.name(), target.id())
                        .filter(it -> it.accepts(
                                VolumeSettings.of(view.catalog(), volume).driveClass()))
                        .isPresent();
        boolean works = replica.failure() == null
                && replica.damage() == null
                && pool.driveOf(volume).filter(it -> !pool.isLost(it)).isPresent();
        return isWanted && works ? copy : null;
    }

    private boolean isReady(VolumeRecord volume, ReplicaCopy running, Drive target) {
        try {
            return running.isReady();
        } catch (IOException e) {
            fail(volume, target, e);
            return false;
        }
    }

    private void fail(VolumeRecord volume, Drive target, IOException cause) {
        replica.closeCopy();
        recordFailure(target, String.valueOf(cause.getMessage()));
        recordEvent(
                volume,
                "cannot move the replica on %s to its drive %s: %s"
                        .formatted(host.name(), target.path(), cause.getMessage()));
    }

    /// A restart must interrupt no resync and no revert, and all members that it leaves waiting must work.
    private boolean maySwitch(ClusterView view, VolumeRecord volume) {
        Optional<Membership> record = view.membership(volume);
        Optional<HostReport.NodeReport> own = replica.report();
        return replica.isUpToDate()
                && own.filter(it -> it.resyncs().isEmpty() && !it.holdsWrites()).isPresent()
                && record.filter(it -> it.revertTo().isEmpty() && it.inSync().contains(host.name()))
                        .isPresent()
                && view.hasWorkingInSyncSet(volume);
    }

    private void switchDrive(
            ClusterView view, VolumeRecord volume, ReplicaDrive record, ReplicaCopy running, Drive target)
            throws IOException, InterruptedException {
        // What can fail lastingly comes first, because each change of the record wakes this worker for another attempt.
        pool.requireMoveRecorded();
        announceRestart(view, volume);
        ReplicaDrive switching = record.switching();
        if (!replace(volume, record, switching)) {
            return;
        }
        try {
            pool.requireMoveRecorded();
        } catch (IOException e) {
            boolean _ = replace(volume, switching, record);
            throw e;
        }
        try {
            replica.stopForCopy(volume);
            boolean _ = Task.onDisk(() -> {
                        running.finish();
                        return true;
                    })
                    .await(FINISH_TIMEOUT, HostPool.HUNG);
        } catch (IOException e) {
            fail(volume, target, e);
        }
        replica.closeCopy();
        end(volume, switching, target);
    }

    private void announceRestart(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        for (String member : view.membership(volume).orElseThrow().inSync()) {
            if (!member.equals(host.name())) {
                Nothing _ = host.peers().call(member, AWAIT_RESTART, new Restart(volume.selector(), host.name()));
            }
        }
    }

    /// Records the target if the replica has stopped for it and its copy is complete, and otherwise the old drive.
    private void end(VolumeRecord volume, ReplicaDrive record, @Nullable Drive target)
            throws IOException, InterruptedException {
        boolean hasStopped = record.isSwitching() && !replica.isStarted();
        // The old drive may never return, and the target may have the only complete copy.
        if (target != null
                && hasStopped
                && !target.isUsable()
                && !pool.isLost(target)
                && pool.driveOf(volume).filter(Drive::isUsable).isEmpty()) {
            throw new IOException("the replica was moving to the drive %s, and neither drive works; mount or repair one"
                    .formatted(target.path()));
        }
        if (target != null && hasStopped && isComplete(volume, target)) {
            boolean _ = replace(volume, record, new ReplicaDrive(target.id(), true, ""));
        } else if (replace(volume, record, ReplicaDrive.on(record.drive())) && target != null) {
            pool.recordMove();
            deleteIncomplete(volume, target);
        }
        if (hasStopped) {
            // This forgets the starts that the record has prevented.
            replica.stop(volume);
        }
    }

    private static boolean isComplete(VolumeRecord volume, Drive target) throws InterruptedException {
        try {
            return target.isUsable() && target.find(volume).isPresent();
        } catch (IOException _) {
            return false;
        }
    }

    /// What cannot be deleted now is deleted later, as an old copy.
    private void deleteIncomplete(VolumeRecord volume, Drive target) throws InterruptedException {
        try {
            if (target.find(volume).isEmpty()) {
                target.delete(volume);
            }
        } catch (IOException e) {
            LOG.warn("{}: {}", volume.name(), e.getMessage());
        }
    }

    /// Replaces the replica's record if it has a value, and returns whether it has the next one.
    private boolean replace(VolumeRecord volume, ReplicaDrive expected, ReplicaDrive next)
            throws IOException, InterruptedException {
        ClusterView after = host.store()
                .update(latest -> ReplicaDrive.recorded(latest.catalog(), host.name(), volume)
                                .equals(Optional.of(expected))
                        ? new CatalogEdit().put(ReplicaDrive.key(host.name(), volume), next)
                        : new CatalogEdit());
        return ReplicaDrive.recorded(after.catalog(), host.name(), volume).equals(Optional.of(next));
    }

    private void recordEvent(VolumeRecord volume, String text) {
        LOG.info("{}: {}", volume.name(), text);
        host.record(ClusterEvent.of("rebuild", text).onVolume(volume.name()));
    }
}
