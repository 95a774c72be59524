package dev.lockstep.repagent.hub.failover;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.hub.admission.AgentConnections;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import dev.lockstep.repagent.hub.admission.ReplicationProgress.Disconnect;
import dev.lockstep.repagent.hub.storage.BadBlockFilter;
import dev.lockstep.repagent.hub.storage.ExportClients;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord.Recovered;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.SortedMap;
import java.util.UUID;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Fails one machine over to the hub, and back to a source host.
public final class Failover implements AgentConnections.FailbackRunner {
    private static final Logger LOG = LoggerFactory.getLogger(Failover.class);

    /// How long the disks must be unused before the handover. A guest may just be restarting.
    private static final Duration IDLE_TIME = Duration.ofSeconds(5);

    private static final Duration POLL_INTERVAL = Duration.ofMillis(250);

    /// How long it may take to notice that a client has left.
    private static final Duration LEAVE_TIME = Duration.ofSeconds(2);

    /// The result of a failover.
    ///
    /// @param isComplete whether the disks are known to have all writes of the source host
    /// @param age how old their data is
    public record Outcome(WritableClone disks, boolean isComplete, Duration age) {}

    private final String name;
    private final MachineDisks disks;
    private final ReplicationProgress progress;
    private final ExportClients clients;
    private final Lock changing;
    private final Runnable unlockAndReport;
    private final Supplier<AgentConnections> agents;
    private volatile @Nullable WritableClone recovered;
    private volatile @Nullable Failback failback;
    private volatile boolean isFailbackForced;
    private volatile boolean discardsUnreplicated;
    private volatile UnreplicatedWrites unreplicated;

    /// Whether the last attempt of a failback has ended with an error of the hub's drive.
    private volatile boolean hasDriveFailed;

    /// Whether the last attempt of a failback has left bad blocks unrepaired.
    private volatile boolean hasLostBlocks;

    /// Held during a failover, which waits for the agent without the machine's lock.
    private final Semaphore recovering = new Semaphore(1);

    /// Creates the procedures of a machine.
    ///
    /// @param changing the machine's lock
    /// @param unlockAndReport releases that lock, and reports changes of state
    public Failover(
            String name,
            MachineDisks disks,
            ReplicationProgress progress,
            ExportClients clients,
            Lock changing,
            Runnable unlockAndReport,
            Supplier<AgentConnections> agents) {
        this.name = name;
        this.disks = disks;
        this.progress = progress;
        this.clients = clients;
        this.changing = changing;
        this.unlockAndReport = unlockAndReport;
        this.agents = agents;
        this.unreplicated = new UnreplicatedWrites(disks);
    }

    /// Opens the recovered disks, if the machine runs on the hub.
    public void open() throws IOException {
        Recovered recovery = disks.record().recovered();
        if (recovery != null) {
            List<Segment> since = journal().since(recovery.segment());
            if (since.isEmpty()) {
                throw new IOException(
                        "%s was recovered from a recovery point that is missing from its journal. Restore the directory %s"
                                .formatted(name, disks.directory().path()));
            }
            recovered = WritableClone.recovered(name, disks, since.getFirst(), recovery.attempt(), false);
            disks.setRecovered(recovered.filters(), false);
        }
        WritableClone.deleteUnused(disks);
    }

    /// Returns the disks of a machine that runs on the hub, or null.
    public @Nullable WritableClone recovered() {
        return recovered;
    }

    /// Returns the amount that a running failback still has to copy, or null.
    public @Nullable Long failbackBytes() {
        Failback copy = failback;
        return copy == null ? null : copy.leftBytes();
    }

    /// Fails the machine over to the hub, or repeats that at another recovery point.
    ///
    /// @param when null for the newest state
    /// @param force whether to give up the writes that the agent has not sent, or those of an earlier failover
    public Outcome recover(@Nullable String when, boolean force, FinalSync.Requester requester)
            throws IOException, InterruptedException {
        if (!recovering.tryAcquire(LEAVE_TIME.toSeconds(), TimeUnit.SECONDS)) {
            throw new IOException("a failover of %s is in progress. Wait for it, or interrupt it".formatted(name));
        }
        boolean isPlanned = when == null && !force && disks.record().recovered() == null;
        FinalSync sync = new FinalSync(agents.get()::link, progress, journal(), requester);
        try {
            FailbackSpace.checkFailover(
                    disks.record().volumes().size(), disks.directory().usableBytes());
            boolean isComplete = isPlanned && sync.run(name);
            changing.lock();
            try {
                if (isPlanned && !sync.isCurrent(isComplete)) {
                    throw new IOException(
                            "cannot fail over %s: its agent's connection has changed. Try again".formatted(name));
                }
                WritableClone clone = switchTo(when, force);
                return new Outcome(clone, isComplete, ageOf(clone.start()));
            } finally {
                unlockAndReport.run();
            }
        } finally {
            sync.liftFence();
            recovering.release();
        }
    }

    private Duration ageOf(Segment point) throws IOException {
        PointCatalog points = disks.points();
        return point.span().first() == points.find(null).span().first()
                ? Objects.requireNonNull(points.lag())
                : Duration.between(Objects.requireNonNull(point.start()).time(), points.now());
    }

    /// Creates the recovered disks. One change of the record replaces the earlier state, so a failure keeps that.
    private WritableClone switchTo(@Nullable String when, boolean force) throws IOException, InterruptedException {
        if (force && when == null && recovered == null && journal().hasLostAllPoints()) {
            agents.get().endLink();
            disks.points().addUnverified();
        }
        Segment _ = disks.points().find(when);
        WritableClone old = recovered;
        recovered = null;
        try (Closer unused = new Closer()) {
            if (old != null) {
                checkRedo(old, when, force);
                endFailback();
            }
            agents.get().endLink();
            journal().complete();
            Segment start = disks.points().find(when);
            Recovered earlier = disks.record().recovered();
            Recovered next = earlier == null
                    ? new Recovered(start.span().first(), disks.record().generation(), false, 0)
                    : new Recovered(start.span().first(), earlier.before(), false, earlier.attempt() + 1);
            WritableClone clone = WritableClone.recovered(name, disks, start, next.attempt(), true);
            try {
                disks.store(disks.record().with(UUID.randomUUID()).with(next));
            } catch (IOException e) {
                unused.add(clone);
                throw e;
            }
            recovered = clone;
            disks.setRecovered(clone.filters(), true);
            if (old != null) {
                discard(old);
            }
            return clone;
        } finally {
            if (recovered == null) {
                recovered = old;
            }
        }
    }

    private void checkRedo(WritableClone old, @Nullable String when, boolean force)
            throws IOException, InterruptedException {
        // A disconnected guest could reconnect by itself, and write to the disks of the other recovery point.
        for (Deadline end = Deadline.after(LEAVE_TIME); hasClients(old); Time.sleep(POLL_INTERVAL)) {
            if (end.hasPassed()) {
                throw new IOException(
                        ("%s has already been recovered, and its disks are in use. To repeat the failover, "
                                        + "first stop the guest on the hub")
                                .formatted(name));
            }
        }
        if (!force && (when == null || old.hasWrites())) {
            throw new IOException(
                    ("%s has already been recovered. To discard all that its guest has written on the hub, "
                                    + "run: lockstep hub failover %s --force%s")
                            .formatted(name, name, when == null ? "" : " --at " + ShellWords.quoted(when)));
        }
    }

    private boolean hasClients(WritableClone clone) {
        return clone.exports().stream().anyMatch(clients::hasClients);
    }

    /// Closes and deletes disks that the record no longer refers to.
    private void discard(WritableClone clone) throws InterruptedException {
        progress.setFailbackProblem(null);
        hasLostBlocks = false;
        hasDriveFailed = false;
        isFailbackForced = false;
        discardsUnreplicated = false;
        unreplicated = new UnreplicatedWrites(disks);
        try (Closer steps = new Closer()) {
            steps.add(() -> WritableClone.deleteUnused(disks));
            steps.add(clone);
            for (Export export : clone.exports()) {
                export.root().fail(new BlockException(BlockException.Kind.GONE, name + " no longer runs on this disk"));
                clients.disconnect(export);
            }
        } catch (IOException e) {
            LOG.warn("{}: cannot remove the disks of the failover: {}", name, e.getMessage());
        }
    }

    /// Requests a failback, which starts when the source host's agent connects.
    ///
    /// @param force whether to skip the checks, and an update of the replica that the hub cannot store
    /// @param zeroesDamaged whether to replace the blocks that are known to be unreadable with zeroes
    /// @param discards whether to overwrite the [UnreplicatedWrites] without keeping them
    public void startFailback(boolean force, boolean zeroesDamaged, boolean discards) throws IOException {
        changing.lock();
        try {
            Recovered recovery = disks.record().recovered();
            WritableClone clone = recovered;
            if (recovery == null || clone == null) {
                throw new IOException("cannot fail back: %s has not been recovered on this hub".formatted(name));
            }
            // A rejection would not stop a failback that has already been requested.
            if (!force && !recovery.returning()) {
                clone.checkGrowth(disks);
            }
            for (BadBlockFilter disk : clone.filters().values()) {
                Damage damage = disk.damage();
                if (zeroesDamaged && damage != null) {
                    LOG.warn("{}: {}. Replacing them with zeroes, as requested", name, damage.message());
                    disk.recheck(true);
                }
            }
            // The status advises one option at a time, so only a request without any withdraws the earlier ones.
            boolean hasOption = force || zeroesDamaged || discards;
            boolean isForced = force || (hasOption && isFailbackForced);
            boolean _ = isForced || checkHubSpace(clone, false);
            disks.store(disks.record()
                    .with(new Recovered(recovery.segment(), recovery.before(), true, recovery.attempt())));
            isFailbackForced = isForced;
            discardsUnreplicated = discards || (hasOption && discardsUnreplicated);
        } finally {
            unlockAndReport.run();
        }
    }

    /// Returns whether the hub has space to update the replica. Unless the failback is forced, a lack is an error.
    private boolean checkHubSpace(WritableClone clone, boolean isForced) throws IOException {
        return FailbackSpace.checkHub(clone.markUncommitted(journal()), FailbackSpace.freeBytes(disks), isForced);
    }

    /// Interrupts a running failback, and waits for it. The caller holds the lock.
    public void endFailback() throws InterruptedException {
        Failback old = failback;
        failback = null;
        if (old != null) {
            old.end();
        }
    }

    @Override
    public void checkVolumes(List<Message.Volume> reported) throws IOException {
        WritableClone clone = recovered;
        if (clone != null) {
            try {
                var _ = returning(clone, reported);
            } catch (IOException e) {
                progress.setFailbackProblem(e.getMessage());
                throw e;
            }
        }
    }

    private SortedMap<Integer, Volume> returning(WritableClone clone, List<Message.Volume> reported)
            throws IOException {
        return clone.returningTo(reported, disks, agents.get().source()::wasAbsent);
    }

    /// Runs a failback, replacing one on an earlier connection.
    @Override
    public void runFailback(MessageChannel channel, List<Message.Volume> reported, Set<String> unsaved)
            throws IOException, InterruptedException {
        WritableClone clone;
        Failback copy;
        changing.lock();
        try {
            clone = recovered;
            Recovered recovery = disks.record().recovered();
            if (clone == null || recovery == null || !recovery.returning()) {
                throw new IOException("the failback of %s has just ended".formatted(name));
            }
            copy = new Failback(
                    channel, clone.written(returning(clone, reported).keySet()));
            endFailback();
            failback = copy;
        } finally {
            unlockAndReport.run();
        }
        try {
            serve(copy, clone, reported, unsaved, isFailbackForced);
        } catch (IOException e) {
            hasDriveFailed = e instanceof BlockException;
            progress.setFailbackProblem(e.getMessage());
            throw e;
        } finally {
            progress.resumed();
            copy.ended();
        }
    }

    private void serve(
            Failback copy, WritableClone clone, List<Message.Volume> reported, Set<String> unsaved, boolean isForced)
            throws IOException, InterruptedException {
        copy.startHeartbeats();
        repair(copy, copy.disks());
        if (!isForced) {
            copy.checkSpace();
        }
        // A full disk ends this attempt, and the next one checks the space again.
        progress.setAborting(true);
        List<Message.Volume> toSave = reported.stream()
                .filter(volume -> unsaved.contains(volume.name()) && !discardsUnreplicated)
                .toList();
        if (!toSave.isEmpty()) {
            // The recovery point must have all of a disk that has grown.
            change(copy, () -> disks.take(toSave));
            var _ = clone.markUncommitted(journal());
        }
        Set<Integer> saved = unreplicated.save(copy, toSave, () -> progress.setFailbackProblem(null));
        change(copy, () -> disks.storeUnsaved(List.of()));
        boolean updatesReplica = !(isForced && hasDriveFailed) && checkHubSpace(clone, isForced);
        progress.setFailbackProblem(null);
        ReplicaUpdate update = new ReplicaUpdate(disks.replica(), updatesReplica ? copy.disks() : Map.of());
        try {
            update.start();
            copy.compare(saved);
            for (Deadline idle = Deadline.after(IDLE_TIME); ; Time.sleep(POLL_INTERVAL)) {
                if (copy.sendDirty() || hasClients(clone) || copy.isSourceInUse()) {
                    idle = Deadline.after(IDLE_TIME);
                }
                progress.setFailbackProblem(
                        copy.isSourceInUse()
                                ? "the failback waits, because the disks on the source host are in use. Stop the guest there. If none is connected, see the agent's log"
                                : null);
                if (update.isDone()) {
                    // The lock is only tried, because its holder may be waiting for this failback to end.
                    if (idle.hasPassed() && !agents.get().mayGuestReconnect() && changing.tryLock()) {
                        break;
                    }
                    update.start();
                }
            }
            try {
                handOver(copy, clone, reported, updatesReplica ? update : null);
            } finally {
                unlockAndReport.run();
            }
        } finally {
            update.stop();
        }
    }

    /// Changes the record during a failback.
    private void change(Failback copy, Task.Action change) throws IOException, InterruptedException {
        // The lock is only tried, because its holder may be waiting for this failback to end.
        while (!changing.tryLock()) {
            if (failback != copy) {
                throw new IOException("the failback was interrupted");
            }
            Time.sleep(POLL_INTERVAL);
        }
        try {
            change.run();
        } finally {
            changing.unlock();
        }
    }

    /// Repairs the bad blocks that the source host still has.
    ///
    /// @throws IOException if others remain
    private void repair(Failback copy, Map<Integer, DirtyTrackingDisk> returning) throws IOException {
        for (var entry : returning.entrySet()) {
            BadBlockFilter disk = entry.getValue();
            if (disk.damage() != null && !hasLostBlocks) {
                // Otherwise each further bad block would restart the comparison.
                disk.scan(() -> failback != copy);
            }
            if (disks.replica().images().get(entry.getKey()).damage() != null) {
                copy.repair(entry.getKey(), disks.replica().images().get(entry.getKey()));
            }
            disk.recheck(false);
        }
        hasLostBlocks = returning.values().stream().anyMatch(disk -> disk.damage() != null);
        if (hasLostBlocks) {
            throw new IOException(
                    "the failback waits, because the source host cannot repair damaged blocks on the hub");
        }
    }

    /// Returns the choices for a failback that waits because of damage, or an empty string.
    public String advice() {
        return hasLostBlocks
                ? "overwrite the damaged blocks from a backup. To replace them with zeroes instead, run: lockstep hub failback %s --zero-damaged"
                        .formatted(name)
                : "";
    }

    /// Moves the machine to the source host. Until the record changes, a failure leaves it running on the hub.
    private void handOver(
            Failback copy, WritableClone clone, List<Message.Volume> reported, @Nullable ReplicaUpdate update)
            throws IOException, InterruptedException {
        recovered = null;
        clone.exports().forEach(export -> export.root().drain());
        try {
            SortedMap<Integer, Volume> volumes = returning(clone, reported);
            if (!volumes.keySet().equals(copy.disks().keySet())) {
                throw new IOException("the failback starts again, because the guest has written to another volume");
            }
            boolean _ = copy.sendDirty();
            if (update != null) {
                update.run();
                disks.points().add("", volumes);
            }
            UUID generation = UUID.randomUUID();
            disks.store(disks.record().with(generation).with((Recovered) null));
            // If the replica differs from the agent's disks, so does the generation, and everything is compared.
            boolean isEqual = update != null && WritableClone.isSameLayout(volumes, reported);
            copy.handOver(new Message.Handover(
                    isEqual
                            ? generation
                            : new UUID(
                                    generation.getMostSignificantBits(),
                                    UUID.randomUUID().getLeastSignificantBits())));
            failback = null;
            disks.setRecovered(Map.of(), true);
            discard(clone);
            progress.disconnected(
                    new Disconnect("the failback has completed; waiting for the agent to reconnect", true));
        } finally {
            recovered = disks.record().recovered() == null ? null : clone;
            clone.exports().forEach(export -> export.root().open());
        }
    }

    private Journal journal() {
        return disks.replica().journal();
    }
}
