package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.nbd.Export;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.hub.MachineRecord.Recovered;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import dev.lockstep.repagent.hub.ReplicationProgress.Disconnect;
import java.io.IOException;
import java.util.List;
import java.util.SortedMap;
import java.util.UUID;
import java.util.concurrent.locks.Lock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Fails one machine over to the hub, and back to a source host.
final class Failover implements AgentConnections.FailbackRunner {
    private final String name;
    private final MachineDisks disks;
    private final ReplicationProgress progress;
    private final ProtectedMachine.Clients clients;
    private final Lock changing;
    private final Runnable unlockAndReport;
    private final Supplier<AgentConnections> agents;
    private volatile @Nullable WritableClone recovered;
    private volatile @Nullable Failback failback;

    /// Creates the procedures of a machine.
    ///
    /// @param changing the machine's lock
    /// @param unlockAndReport releases that lock, and reports changes of state
    Failover(
            String name,
            MachineDisks disks,
            ReplicationProgress progress,
            ProtectedMachine.Clients clients,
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
    }

    /// Opens the recovered disks, if the machine runs on the hub.
    void open() throws IOException {
        Recovered recovery = disks.record().recovered();
        if (recovery != null) {
            List<Segment> since = journal().since(recovery.segment());
            if (since.isEmpty()) {
                throw new IOException(
                        "%s was recovered from a recovery point that is missing from its journal. Restore the directory %s"
                                .formatted(name, disks.directory().path()));
            }
            recovered = WritableClone.recovered(name, disks, since.getFirst(), false);
        } else {
            WritableClone.forget(disks);
        }
    }

    /// Returns the disks of a machine that runs on the hub, or null.
    @Nullable
    WritableClone recovered() {
        return recovered;
    }

    /// Returns the amount that a running failback still has to copy, or null.
    @Nullable
    Long failbackBytes() {
        Failback copy = failback;
        return copy == null ? null : copy.leftBytes();
    }

    /// Fails the machine over to the hub, at a recovery point.
    WritableClone recover(@Nullable String when) throws IOException, InterruptedException {
        changing.lock();
        try {
            if (recovered != null) {
                throw new IOException("%s has already been recovered".formatted(name));
            }
            if (when == null) {
                new NamedPoints(name, journal(), progress, agents.get().link()).createFinal();
            }
            Segment start = disks.points().find(when);
            agents.get().endLink();
            journal().sync();
            WritableClone.forget(disks);
            WritableClone clone = WritableClone.recovered(name, disks, start, true);
            UUID before = disks.record().generation();
            disks.store(disks.record()
                    .with(UUID.randomUUID())
                    .with(new Recovered(start.span().first(), before, false)));
            recovered = clone;
            return clone;
        } finally {
            unlockAndReport.run();
        }
    }

    /// Requests a failback, which starts when the source host's agent connects.
    void startFailback() throws IOException {
        changing.lock();
        try {
            Recovered recovery = disks.record().recovered();
            if (recovery == null) {
                throw new IOException("cannot fail back: %s has not been recovered on this hub".formatted(name));
            }
            disks.store(disks.record().with(new Recovered(recovery.segment(), recovery.before(), true)));
        } finally {
            unlockAndReport.run();
        }
    }

    @Override
    public void checkVolumes(List<Message.Volume> reported) throws IOException {
        WritableClone clone = recovered;
        if (clone != null) {
            var _ = clone.returningTo(reported, disks);
        }
    }

    /// Runs a failback, replacing one on an earlier connection.
    @Override
    public void runFailback(MessageChannel channel, List<Message.Volume> reported)
            throws IOException, InterruptedException {
        WritableClone clone = recovered;
        if (clone == null) {
            throw new IOException("the failback of %s has just completed".formatted(name));
        }
        SortedMap<Integer, Volume> volumes = clone.returningTo(reported, disks);
        Failback copy =
                new Failback(channel, clone.written(volumes.keySet()), WritableClone.isSameLayout(volumes, reported));
        Failback old = failback;
        if (old != null) {
            old.end();
        }
        changing.lock();
        try {
            if (recovered != clone || failback != old) {
                throw new IOException("the failback of %s continues on another connection".formatted(name));
            }
            failback = copy;
        } finally {
            unlockAndReport.run();
        }
        try {
            serve(copy, clone, volumes);
        } finally {
            copy.ended();
        }
    }

    private void serve(Failback copy, WritableClone clone, SortedMap<Integer, Volume> volumes)
            throws IOException, InterruptedException {
        copy.runUntilIdle(() -> clone.exports().stream().anyMatch(clients::hasClients));
        changing.lock();
        try {
            recovered = null;
            for (Export export : clone.exports()) {
                clients.disconnect(export);
            }
            while (copy.sendDirty()) {
                // Send the last writes.
            }
            // The guest resumes on the source host while the images are updated here. If that is interrupted, the
            // agent's generation is unknown, so everything is compared.
            MachineRecord now =
                    new MachineRecord(UUID.randomUUID(), disks.record().volumes(), null);
            disks.store(now);
            UUID generation = new UUID(
                    now.generation().getMostSignificantBits(), UUID.randomUUID().getLeastSignificantBits());
            copy.handOver(new Message.Handover(generation));
            progress.setAborting(false);
            try (clone) {
                clone.commitTo(disks, volumes.keySet());
            }
            WritableClone.forget(disks);
            // If the agent has more or larger disks, its generation stays unknown, so that everything is compared.
            if (copy.isSameLayout()) {
                disks.store(now.with(generation));
            }
            progress.disconnected(
                    new Disconnect("the failback has completed; waiting for the agent to reconnect", true));
        } finally {
            recovered = disks.record().recovered() == null ? null : clone;
            failback = null;
            unlockAndReport.run();
        }
    }

    private Journal journal() {
        return disks.replica().journal();
    }
}
