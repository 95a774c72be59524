package dev.lockstep.repagent.hub;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Recovered;
import dev.lockstep.repagent.hub.ReplicationProgress.Disconnect;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import org.jspecify.annotations.Nullable;

/// Admits the agents of one machine, and serves their connections.
final class AgentConnections {
    private static final Duration LOCK_TIMEOUT = Duration.ofSeconds(5);

    /// Runs a failback over a connection whose handshake is complete.
    interface FailbackRunner {
        /// Returns when the failback has ended.
        ///
        /// @param isSameLayout whether the agent has exactly the machine's volumes, with the same sizes
        void run(MessageChannel channel, boolean isSameLayout) throws IOException, InterruptedException;
    }

    private final String name;
    private final MachineDisks disks;
    private final ReplicationProgress progress;
    private final Lock changing;
    private final Runnable unlockAndReport;
    private final FailbackRunner failback;
    private volatile @Nullable AgentLink link;

    /// Creates the handler of a machine's connections.
    ///
    /// @param changing the machine's lock
    /// @param unlockAndReport releases that lock, and reports changes of state
    AgentConnections(
            String name,
            MachineDisks disks,
            ReplicationProgress progress,
            Lock changing,
            Runnable unlockAndReport,
            FailbackRunner failback) {
        this.name = name;
        this.disks = disks;
        this.progress = progress;
        this.changing = changing;
        this.unlockAndReport = unlockAndReport;
        this.failback = failback;
    }

    /// Returns the connection that is replicating, or null if there is none.
    @Nullable
    AgentLink link() {
        return link;
    }

    /// Serves an agent until its connection ends.
    ///
    /// @return the error that ended replication, which has been logged; null if there was none
    /// @throws IOException with the reason why the agent was rejected or a failback was interrupted
    @Nullable
    String serve(Message.Hello hello, MessageChannel channel) throws IOException, InterruptedException {
        Message.Welcome welcome = welcome(hello);
        channel.write(welcome);
        channel.flush();
        if (!(channel.read() instanceof Message.ReportVmVolumes(List<Message.Volume> volumes))) {
            throw new IOException("the agent did not report its volumes");
        }
        if (welcome.returning()) {
            // The volumes keep their sizes until the failback ends, because the recovered disks have them.
            boolean isSameLayout = disks.checkAllIn(volumes);
            handshake(channel, volumes, disks.numbers(volumes));
            failback.run(channel, isSameLayout);
            return null;
        }
        AgentLink joined = join(channel, volumes);
        Disconnect why = new Disconnect("the connection to the agent failed", false);
        try {
            joined.run();
            why = new Disconnect("the agent has disconnected cleanly", true);
            return null;
        } catch (IOException e) {
            why = new Disconnect("the connection to the agent ended: " + e.getMessage(), false);
            return String.valueOf(e.getMessage());
        } finally {
            changing.lock();
            try {
                if (link == joined) {
                    link = null;
                    progress.disconnected(why);
                }
            } finally {
                unlockAndReport.run();
            }
        }
    }

    /// Accepts or rejects an agent. An earlier connection is drained first, so that the reply covers its writes.
    private Message.Welcome welcome(Message.Hello hello) throws IOException, InterruptedException {
        if (!changing.tryLock(LOCK_TIMEOUT.toSeconds(), TimeUnit.SECONDS)) {
            throw new IOException("an operation on %s is in progress on the hub. The agent will retry".formatted(name));
        }
        try {
            MachineRecord record = disks.record();
            boolean isKnown = hello.generation().equals(record.generation());
            Recovered recovery = record.recovered();
            boolean isSourceHost = recovery != null
                    && (hello.generation().equals(recovery.before())
                            || hello.generation().equals(Protocol.RETURNING));
            if (recovery != null && recovery.returning() && isSourceHost) {
                return new Message.Welcome(
                        Protocol.VERSION,
                        recovery.before(),
                        disks.replica().journal().confirmed(),
                        true);
            }
            checkNotRecovered();
            if (hello.generation().equals(Protocol.RETURNING)
                    && record.volumes().isEmpty()) {
                throw new IOException(
                        ("the disks of %s are inconsistent because a failback from another hub is unfinished. Connect "
                                        + "the agent to that hub")
                                .formatted(name));
            }
            if (!isKnown && link != null) {
                throw new IOException(
                        "another agent is connected as %s. Give this machine a different --name".formatted(name));
            }
            endLink();
            if (!isKnown || record.volumes().isEmpty()) {
                record = record.with(UUID.randomUUID());
                disks.store(record);
            }
            return new Message.Welcome(
                    Protocol.VERSION,
                    record.generation(),
                    disks.replica().journal().confirmed(),
                    false);
        } finally {
            unlockAndReport.run();
        }
    }

    private void checkNotRecovered() throws IOException {
        if (disks.record().recovered() != null) {
            throw new IOException(("%s%s, so the source host's writes are not replicated. To fail back, run "
                            + "on the hub: lockstep hub return %s")
                    .formatted(name, Protocol.RECOVERED, name));
        }
    }

    private AgentLink join(MessageChannel channel, List<Message.Volume> volumes)
            throws IOException, InterruptedException {
        changing.lock();
        try {
            checkNotRecovered();
            endLink();
            List<Integer> numbers = disks.take(volumes);
            handshake(channel, volumes, numbers);
            AgentLink joined = new AgentLink(
                    name, progress, channel, disks.replica(), disks.record().volumes(), Set.copyOf(numbers));
            link = joined;
            progress.connected();
            return joined;
        } finally {
            unlockAndReport.run();
        }
    }

    private static void handshake(MessageChannel channel, List<Message.Volume> volumes, List<Integer> numbers)
            throws IOException {
        for (int index = 0; index < volumes.size(); index++) {
            channel.write(new Message.StartProtect(
                    numbers.get(index), volumes.get(index).name()));
        }
    }

    /// Drains and closes the agent's connection, if there is one. The caller holds the lock.
    void endLink() throws IOException, InterruptedException {
        AgentLink old = link;
        if (old != null) {
            old.end();
            link = null;
            progress.disconnected(new Disconnect("the agent has opened a new connection", true));
        }
    }
}
