package dev.lockstep.repagent.hub.admission;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Position;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.RefusedException;
import dev.lockstep.repagent.hub.admission.Admission.Rule;
import dev.lockstep.repagent.hub.admission.Admission.Verdict;
import dev.lockstep.repagent.hub.admission.ReplicationProgress.Disconnect;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord;
import dev.lockstep.repagent.hub.storage.MachineRecord.Recovered;
import dev.lockstep.repagent.hub.storage.ReplicaImage;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Admits the agents of one machine, and serves their connections.
public final class AgentConnections {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.hub");
    private static final Duration LOCK_TIMEOUT = Duration.ofSeconds(5);

    /// How long a guest may take to return to a restarted server. QEMU pauses up to 16 seconds between attempts.
    private static final Duration GUEST_RECONNECT_TIME = Duration.ofSeconds(20);

    /// Runs a failback over a connection whose handshake is complete.
    public interface FailbackRunner {
        /// Rejects an agent that lacks a volume which the failback needs.
        void checkVolumes(List<Message.Volume> reported) throws IOException;

        /// Returns when the failback has ended.
        ///
        /// @param reported the agent's volumes
        /// @param unsaved the names of those that may have the only copy of some writes
        void runFailback(MessageChannel channel, List<Message.Volume> reported, Set<String> unsaved)
                throws IOException, InterruptedException;
    }

    /// The reply to an agent that is admitted, and the [unsaved][Assessment#unsaved] volumes of its failback.
    private record Admitted(Message.Welcome welcome, Set<String> unsaved) {}

    private final String name;
    private final MachineDisks disks;
    private final ReplicationProgress progress;
    private final Lock changing;
    private final Runnable unlockAndReport;
    private final FailbackRunner failback;
    private final SourceHistory source;
    private final WaitingAgents waiting;
    private volatile @Nullable AgentLink link;

    /// The token of the last `WELCOME` since the hub started, or 0. Guarded by the lock, like `lastAgent`.
    private long lastToken;

    private int lastAgent;

    private volatile Deadline guestsReconnected;

    /// Creates the handler of a machine's connections.
    ///
    /// @param changing the machine's lock
    /// @param unlockAndReport releases that lock, and reports changes of state
    public AgentConnections(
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
        this.source = new SourceHistory(disks.directory());
        this.waiting = new WaitingAgents(() -> disks.record().recovered() != null);
        this.guestsReconnected =
                Deadline.after(disks.record().recovered() == null ? Duration.ZERO : GUEST_RECONNECT_TIME);
    }

    /// Whether a guest may still be about to reconnect, because the hub or the agent has restarted since the failover.
    public boolean mayGuestReconnect() {
        return !guestsReconnected.hasPassed();
    }

    /// Returns the number of agents that wait for the operator's consent.
    public int waitingCount() {
        return waiting.count();
    }

    /// Returns the choices for disks that need the operator's consent, or an empty string.
    public String advice() {
        String choices = waiting.advice();
        return choices.isEmpty() && disks.record().recovered() == null
                ? disks.kept().holdAdvice(name)
                : choices;
    }

    /// Records the operator's consent for an ID from [#advice].
    ///
    /// @param force whether to give up what the agent's admission overwrites
    public void accept(String id, boolean force) throws IOException {
        if (id.equals(disks.kept().holdId(name))) {
            disks.kept().releaseHold();
        } else {
            waiting.accept(id, force);
        }
    }

    public SourceHistory source() {
        return source;
    }

    /// Returns the connection that is replicating, or null if there is none.
    public @Nullable AgentLink link() {
        return link;
    }

    /// Serves an agent until its connection ends.
    ///
    /// @return the error that ended replication, which has been logged; null if there was none
    /// @throws IOException with the reason why the agent was rejected or a failback was interrupted
    public @Nullable String serve(Message.Hello hello, MessageChannel channel)
            throws IOException, InterruptedException {
        List<HistoryRes> evidence = hello.agent() == 0 ? List.of() : requestEvidence(channel);
        Admitted admitted = welcome(hello, evidence);
        Message.Welcome welcome = admitted.welcome();
        for (HistoryRes disk : evidence) {
            // The agent compares the other disks in full. A disk without a token has no position to start from.
            boolean resumes =
                    disk.files() == FileState.UNTOUCHED && disk.generation().equals(welcome.generation());
            if (resumes && !welcome.returning() && disk.position().token() != 0) {
                sendRecentChanges(channel, disk.volume(), disk.position().acknowledged(), hello.sequence());
            }
        }
        channel.write(welcome);
        channel.flush();
        if (!(channel.read() instanceof Message.ReportVmVolumes(List<Message.Volume> volumes))) {
            throw new IOException("the agent did not report its volumes");
        }
        if (welcome.returning()) {
            // The volumes keep their sizes until the failback ends, because the recovered disks have them.
            failback.checkVolumes(volumes);
            List<Integer> numbers = disks.numbers(volumes);
            changing.lock();
            try {
                commit(welcome, volumes, true);
                source.store(List.of(SourceHistory.FAILBACK), source.latest());
            } finally {
                changing.unlock();
            }
            handshake(channel, volumes, numbers);
            failback.runFailback(channel, volumes, admitted.unsaved());
            return null;
        }
        // A bitmap that has failed reports no generation. One that fails during the handshake ends the connection.
        boolean isStored = evidence.stream()
                .noneMatch(it -> it.position().token() != 0 && it.generation().equals(WriteIntentFile.NOTHING));
        AgentLink joined = join(channel, welcome, volumes, isStored);
        Disconnect why = new Disconnect("the connection to the agent failed", false);
        try {
            joined.run();
            why = new Disconnect("the agent has disconnected cleanly", true);
            return null;
        } catch (IOException e) {
            String cause = progress.recordDriveError(e)
                    ? "the hub's drive has failed: "
                    : "the connection to the agent ended: ";
            why = new Disconnect(cause + e.getMessage(), false);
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

    /// Requests the history of each volume that both sides have. Nothing changes on either side.
    private List<HistoryRes> requestEvidence(MessageChannel channel) throws IOException {
        List<HistoryRes> evidence = new ArrayList<>();
        for (MachineRecord.Volume volume : disks.record().volumes()) {
            channel.write(new Message.HistoryReq(volume.name(), source.latest().history()));
            channel.flush();
            if (!(channel.read() instanceof HistoryRes disk)) {
                throw new IOException("protocol error: the agent did not report its history");
            }
            if (disk.volume().equals(volume.name())) {
                evidence.add(disk);
            }
        }
        return evidence;
    }

    /// Has the agent compare what the hub has received after the sequence number `known`. A host that was rolled back
    /// to a snapshot lacks those writes and their marks, and otherwise looks like one that has crashed.
    private void sendRecentChanges(MessageChannel channel, String volume, long known, long used) throws IOException {
        Journal journal = disks.replica().journal();
        // A long resync has no points, and must not start again at each reconnection.
        if (Math.max(known, used) >= journal.confirmed()
                && journal.points().stream().allMatch(point -> point.sequence() <= known)) {
            return;
        }
        List<MachineRecord.Volume> all = disks.record().volumes();
        int number = all.stream().map(MachineRecord.Volume::name).toList().indexOf(volume);
        try {
            for (Segment segment : journal.segments().reversed()) {
                if (segment.isDamaged()) {
                    break;
                }
                SavedRun run = segment.next(SavedRun.key(number, 0));
                for (; run != null && SavedRun.volume(run.key()) == number; run = segment.next(run.end())) {
                    channel.write(
                            suspect(number, SavedRun.offset(run.key()), (long) run.count() * SavedRun.CLUSTER_BYTES));
                }
                if (segment.start() != null && segment.start().sequence() <= known) {
                    return;
                }
            }
        } catch (IOException e) {
            LOG.warn(
                    "{}: cannot list the recent changes of {}, so all of it is compared: {}",
                    name,
                    volume,
                    e.toString());
        }
        if (all.get(number).bytes() > 0) {
            channel.write(suspect(number, 0, all.get(number).bytes()));
        }
    }

    private static Message suspect(int volume, long offset, long length) {
        return new Message.StaleRes(
                List.of(new Message.Range(volume, offset / SECTOR_BYTES, length / SECTOR_BYTES, true)));
    }

    /// Accepts or rejects an agent. An earlier connection is drained first, so that the reply covers its writes.
    private Admitted welcome(Message.Hello hello, List<HistoryRes> evidence) throws IOException, InterruptedException {
        if (!changing.tryLock(LOCK_TIMEOUT.toSeconds(), TimeUnit.SECONDS)) {
            throw new IOException("an operation on %s is in progress on the hub. The agent will retry".formatted(name));
        }
        try {
            Assessment assessment = assess(hello, evidence);
            Verdict verdict = admit(hello, evidence, assessment);
            endLink();
            Recovered recovery = disks.record().recovered();
            Journal journal = disks.replica().journal();
            if (verdict == Verdict.COMPARE
                    || evidence.stream().anyMatch(it -> it.position().acknowledged() > journal.confirmed())) {
                for (ReplicaImage image : disks.replica().images()) {
                    image.markMayBeAhead();
                }
            }
            if (recovery != null) {
                if (disks.kept().hasHoldSince(recovery.segment())) {
                    disks.kept().releaseHold();
                }
                // From WELCOME on, the agent reports these volumes like any other target of a failback.
                disks.storeUnsaved(Stream.concat(disks.record().unsaved().stream(), assessment.unsaved().stream())
                        .distinct()
                        .toList());
                // A disk that no hub has ever accepted has no old guest.
                if (hello.agent() != lastAgent
                        && evidence.stream().anyMatch(it -> !it.generation().equals(WriteIntentFile.NOTHING))) {
                    guestsReconnected = Deadline.after(GUEST_RECONNECT_TIME);
                }
            } else {
                prepareResync(hello, verdict, waiting.isForced(waiting.idOf(hello)));
            }
            Position latest = source.latest();
            long history = latest.history() == 0 ? generation().getMostSignificantBits() : latest.history();
            lastAgent = hello.agent();
            lastToken = source.nextToken(
                    evidence.stream().mapToLong(each -> each.position().token()).reduce(lastToken, Math::max));
            var welcome = new Message.Welcome(
                    Protocol.VERSION,
                    generation(),
                    disks.replica().journal().confirmed(),
                    verdict == Verdict.FAIL_BACK,
                    history,
                    hello.agent() == 0 ? 0 : lastToken);
            return new Admitted(welcome, assessment.unsaved());
        } catch (BlockException e) {
            progress.admissionFailed(e);
            if (disks.record().recovered() != null) {
                progress.setFailbackProblem(e.getMessage());
            }
            throw e;
        } finally {
            unlockAndReport.run();
        }
    }

    /// Stores what a verdict needs before the replica changes. A forced consent gives up the last point.
    private void prepareResync(Message.Hello hello, Verdict verdict, boolean isForced) throws IOException {
        MachineRecord next = disks.record();
        if (verdict != Verdict.RESUME && !isForced) {
            next = next.withKept(disks.kept().withNewest());
        }
        if (verdict == Verdict.COMPARE
                || (lastToken == 0 && disks.replica().journal().hasLostAllPoints())) {
            next = next.with(nextGeneration(hello));
        }
        if (!next.equals(disks.record())) {
            disks.store(next);
        }
    }

    /// Returns a new generation. An agent without an ID stays related to it, in case `WELCOME` is lost.
    private UUID nextGeneration(Message.Hello hello) {
        UUID next = UUID.randomUUID();
        long family = generation().getMostSignificantBits();
        return hello.agent() == 0 && hello.generation().getMostSignificantBits() == family
                ? new UUID(family, next.getLeastSignificantBits())
                : next;
    }

    /// Returns the generation of the source host.
    private UUID generation() {
        Recovered recovery = disks.record().recovered();
        return recovery == null ? disks.record().generation() : recovery.before();
    }

    private Assessment assess(Message.Hello hello, List<HistoryRes> evidence) {
        Recovered recovery = disks.record().recovered();
        Admission admission = new Admission(
                generation(),
                source.latest().history(),
                disks.replica().journal().confirmed(),
                source.of(SourceHistory.FAILBACK).token(),
                !disks.record().volumes().isEmpty(),
                recovery != null,
                recovery != null && disks.kept().hasHoldSince(recovery.segment()));
        // No acknowledgement is reported, so a restored hub and a second source cannot be ruled out.
        boolean mayDiffer =
                source.latest().token() != 0 || (lastToken == 0 && hello.sequence() > admission.confirmed());
        return Assessment.of(admission, hello, evidence, source, disks, mayDiffer);
    }

    /// Applies the [Admission] rules and the operator's consent.
    ///
    /// @return any verdict but [Verdict#WAIT]
    /// @throws IOException with the reason why the agent must wait
    private Verdict admit(Message.Hello hello, List<HistoryRes> evidence, Assessment assessment) throws IOException {
        Recovered recovery = disks.record().recovered();
        Rule rule = assessment.rule();
        String id = waiting.idOf(hello);
        boolean isAccepted = assessment.mayEraseData() ? waiting.isForced(id) : waiting.isAccepted(id);
        AgentLink current = link;
        // An agent with an older token waits for consent, because the connected one may be its clone.
        boolean isSecond = rule != Rule.OLDER_TOKEN && (rule.verdict == Verdict.WAIT || hello.agent() != lastAgent);
        if (current != null && current.isAlive() && isSecond) {
            if (evidence.stream().anyMatch(each -> each.position().token() == lastToken)) {
                current.supersedeCopies();
            }
            throw new RefusedException(
                    "another agent is connected as %s. Give this machine a different --name".formatted(name),
                    Message.Refused.OTHER);
        }
        // This host may have been isolated throughout a failover and a failback to another host.
        long failbackToken = source.of(SourceHistory.FAILBACK).token();
        boolean hasMissedFailback = rule == Rule.OLDER_TOKEN
                && evidence.stream().allMatch(each -> each.position().token() < failbackToken);
        boolean isDeposed = recovery != null && (rule != Rule.SOURCE_AGAIN || isAccepted);
        if (recovery != null && !recovery.returning() && isDeposed) {
            checkNotRecovered();
        }
        if (rule.verdict == Verdict.WAIT && !isAccepted) {
            String advice = waiting.add(name, id, assessment);
            throw isDeposed || hasMissedFailback
                    ? new RefusedException(name + Protocol.RECOVERED + ", and " + advice, Message.Refused.RECOVERED)
                    : new IOException(advice);
        }
        LOG.info("{}: agent {} is admitted {} rule {}", name, id, isAccepted ? "by consent, despite" : "by", rule);
        return rule.verdict != Verdict.WAIT ? rule.verdict : recovery == null ? Verdict.COMPARE : Verdict.FAIL_BACK;
    }

    /// Ends the handshake.
    ///
    /// @param isStored whether the agent has stored its token, which then supersedes all other copies of its disks
    private void commit(Message.Welcome welcome, List<Message.Volume> volumes, boolean isStored)
            throws IOException, InterruptedException {
        if (welcome.token() == 0 ? !welcome.generation().equals(generation()) : welcome.token() != lastToken) {
            throw new IOException("%s continues on another connection".formatted(name));
        }
        endLink();
        if (isStored) {
            source.store(
                    volumes.stream().map(Message.Volume::name).toList(),
                    new Position(welcome.history(), welcome.token(), welcome.sequence()));
        }
        waiting.clear();
    }

    private void checkNotRecovered() throws IOException {
        if (disks.record().recovered() != null) {
            throw new RefusedException(
                    ("%s%s, so the source host's writes are not replicated. To fail back, run "
                                    + "on the hub: lockstep hub failback %s")
                            .formatted(name, Protocol.RECOVERED, name),
                    Message.Refused.RECOVERED);
        }
    }

    private AgentLink join(
            MessageChannel channel, Message.Welcome welcome, List<Message.Volume> volumes, boolean isStored)
            throws IOException, InterruptedException {
        changing.lock();
        try {
            checkNotRecovered();
            // An agent whose volumes are invalid must not supersede the source.
            List<Integer> _ = disks.numbers(volumes);
            commit(welcome, volumes, isStored);
            List<Integer> numbers = disks.take(volumes);
            handshake(channel, volumes, numbers);
            AgentLink joined = new AgentLink(
                    name,
                    progress,
                    channel,
                    disks.replica(),
                    disks.points(),
                    disks.record().volumes(),
                    Set.copyOf(numbers));
            joined.setListeners(source::advance, disks.kept()::releaseIfUnchanged);
            link = joined;
            progress.connected();
            return joined;
        } catch (BlockException e) {
            progress.admissionFailed(e);
            throw e;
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

    /// Deletes the replicas of the removed volumes that no recovery point has any more. The caller holds the lock.
    public void forgetExpiredVolumes() throws IOException, InterruptedException {
        for (int volume : disks.expiredVolumes(source::wasAbsent)) {
            // The connection uses the image, and a handshake in progress may rely on its data.
            endLink();
            lastToken = lastToken == 0 ? 0 : lastToken + 1;
            disks.forget(volume);
            LOG.info(
                    "{}: deleted the replica of the removed volume {}",
                    name,
                    disks.record().volumes().get(volume).name());
        }
    }

    /// Drains and closes the agent's connection, if there is one. The caller holds the lock.
    public void endLink() throws IOException, InterruptedException {
        AgentLink old = link;
        if (old != null) {
            old.end();
            link = null;
            progress.disconnected(new Disconnect("the agent has opened a new connection", true));
        }
    }
}
