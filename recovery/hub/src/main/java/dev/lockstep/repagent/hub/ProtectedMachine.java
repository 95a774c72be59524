package dev.lockstep.repagent.hub;

import dev.lockstep.block.Closer;
import dev.lockstep.block.journal.LocalDirectory;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.hub.admission.AgentConnections;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import dev.lockstep.repagent.hub.failover.Failover;
import dev.lockstep.repagent.hub.failover.WritableClone;
import dev.lockstep.repagent.hub.storage.ExportClients;
import dev.lockstep.repagent.hub.storage.HistoryKeeper;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.KeptPoints;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.repagent.hub.storage.Verifier;
import dev.lockstep.repagent.hub.storage.ViewCache;
import dev.lockstep.runtime.Time;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.node.ObjectNode;

/// A machine on the hub: its replica, its agent's connection, and the operations of recovery and failback.
final class ProtectedMachine implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger(ProtectedMachine.class);

    private final String name;
    private final MachineDisks disks;
    private final ExportClients clients;
    private final ViewCache views = new ViewCache(() -> Instant.ofEpochMilli(Time.millis()));
    private final ReplicationProgress progress;
    private final HistoryKeeper.Account space;
    private final Verifier verifier;
    private final MachineEvents events;
    private final AgentConnections agents;
    private final Failover failover;
    private volatile boolean isStopping;

    /// Guards `agents`, `test`, `failover`, `events` and the record. Held across I/O; NBD clients never wait for it.
    private final ReentrantLock changing = new ReentrantLock();

    private volatile @Nullable WritableClone test;

    private ProtectedMachine(
            String name,
            LocalDirectory directory,
            Duration maxLag,
            ExportClients clients,
            HistoryKeeper history,
            BiConsumer<String, ObjectNode> sink,
            boolean hadFailed)
            throws IOException {
        this.name = name;
        this.progress = new ReplicationProgress(name, maxLag, this::reportChanges);
        this.space = history.new Account(name, this::journal, progress);
        this.disks = MachineDisks.open(directory, space);
        progress.restore(disks.integrity().deletions());
        this.clients = clients;
        this.verifier = new Verifier(name, disks);
        this.failover = new Failover(name, disks, progress, clients, changing, this::unlockAndReport, this::agents);
        this.agents = new AgentConnections(name, disks, progress, changing, this::unlockAndReport, failover);
        // A removal is mostly planned, so its last point is kept without the alert of the KeptPoints.
        space.setExceptions(
                point -> disks.kept().isKept(point) || disks.points().precedesRemoval(point),
                disks.kept()::isHeld,
                () -> agents.waitingCount() > 0);
        this.events = new MachineEvents(name, hadFailed ? ProtectionState.FAILED : state(), sink);
    }

    /// Opens a machine's directory.
    ///
    /// @param events receives the name and data of each QMP event
    /// @param hadFailed whether the machine was reported as failed until now
    static ProtectedMachine open(
            String name,
            LocalDirectory directory,
            Duration maxLag,
            ExportClients clients,
            HistoryKeeper history,
            BiConsumer<String, ObjectNode> events,
            boolean hadFailed)
            throws IOException {
        ProtectedMachine machine = new ProtectedMachine(name, directory, maxLag, clients, history, events, hadFailed);
        machine.failover.open();
        machine.verifier.computeMissingChecksums();
        history.add(machine.space);
        return machine;
    }

    Verifier verifier() {
        return verifier;
    }

    PointCatalog catalog() {
        return disks.points();
    }

    KeptPoints kept() {
        return disks.kept();
    }

    ViewCache views() {
        return views;
    }

    private ProtectionState state() {
        return ProtectionState.of(
                disks.record().recovered(), test != null, disks.points().lag(), progress);
    }

    /// Logs changes of state and damage, and sends them as events. Does nothing while another thread is
    /// changing the machine: that thread reports the result.
    void reportChanges() {
        if (!isStopping && changing.tryLock()) {
            try {
                events.state(state(), progress);
                disks.integrity().setDeletions(progress.deletions());
                disks.storeDamage();
                events.damage(disks.damage());
            } finally {
                changing.unlock();
            }
        }
    }

    /// Ends a change that was made under the lock.
    private void unlockAndReport() {
        try {
            reportChanges();
        } finally {
            changing.unlock();
        }
    }

    /// Stops the background work and the reports: the hub is about to disconnect all agents.
    void prepareToClose() {
        isStopping = true;
        verifier.cancel();
    }

    String name() {
        return name;
    }

    Journal journal() {
        return disks.replica().journal();
    }

    AgentConnections agents() {
        return agents;
    }

    Failover failover() {
        return failover;
    }

    MachineExports exports() {
        return new MachineExports(name, disks, views, clients, test, failover.recovered());
    }

    MachineStatus status() {
        return MachineStatus.of(
                name,
                disks,
                state(),
                progress,
                failover.failbackBytes(),
                agents.waitingCount(),
                agents.advice().isEmpty() ? failover.advice() : agents.advice());
    }

    /// Returns the recovery points, oldest first.
    List<StartPoint> points() {
        return journal().points();
    }

    /// Creates a named recovery point.
    StartPoint mark(String mark, boolean quiesce) throws IOException, InterruptedException {
        return new NamedPoints(name, journal(), progress, agents.link()).create(mark, quiesce);
    }

    /// Starts a recovery test.
    WritableClone test(@Nullable String when) throws IOException {
        changing.lock();
        try {
            if (test != null) {
                throw new IOException("a recovery test of %s is already running. End it with --end".formatted(name));
            }
            WritableClone clone =
                    WritableClone.forTest(name, disks, disks.points().find(when));
            test = clone;
            return clone;
        } finally {
            unlockAndReport();
        }
    }

    /// Ends the recovery test and discards its writes.
    ///
    /// @return false if no test was running
    boolean endTest() throws IOException, InterruptedException {
        changing.lock();
        try {
            WritableClone testClone = test;
            test = null;
            if (testClone != null) {
                close(testClone);
            }
            return testClone != null;
        } finally {
            unlockAndReport();
        }
    }

    /// Flushes the disks that the machine has been failed over to, if they are open.
    void flushRecovered() throws IOException {
        WritableClone clone = failover.recovered();
        if (clone != null) {
            clone.flush(false);
        }
    }

    private void close(WritableClone clone) throws IOException, InterruptedException {
        for (Export export : clone.exports()) {
            clients.disconnect(export);
        }
        clone.close();
    }

    /// Closes unused views and applies the retention policy.
    void maintain(Set<String> used) {
        views.sweep(used, progress.lacksSpace());
        space.maintain(disks.points()::steadyTime, disks.points()::isUndated);
        // A verification reads the images.
        if (!isStopping && !verifier.report().running() && changing.tryLock()) {
            try {
                agents.forgetExpiredVolumes();
            } catch (IOException e) {
                LOG.warn("{}: cannot delete the replica of a removed volume: {}", name, e.getMessage());
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            } finally {
                unlockAndReport();
            }
        }
    }

    @Override
    public void close() throws IOException {
        prepareToClose();
        changing.lock();
        try (Closer steps = new Closer()) {
            steps.add(disks);
            steps.add(() -> disks.integrity().setDeletions(progress.deletions()));
            WritableClone clone = failover.recovered();
            if (clone != null) {
                steps.add(() -> close(clone));
            }
            failover.endFailback();
            agents.endLink();
            boolean _ = endTest();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("interrupted while closing " + name, e);
        } finally {
            unlockAndReport();
        }
    }
}
