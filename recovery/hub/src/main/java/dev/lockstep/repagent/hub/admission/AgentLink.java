package dev.lockstep.repagent.hub.admission;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Budgets;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.repagent.hub.storage.Replica;
import dev.lockstep.repagent.hub.storage.VolumeChange;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The hub's side of one replication connection. One thread receives messages, one applies them, and one sends
/// heartbeats.
public final class AgentLink {
    /// The limit for received messages waiting to be applied. A larger message waits alone.
    private static final int WAITING_BYTES_MAX = Budgets.HUB_QUEUE;

    /// The bytes charged for each message, so that the number of small ones is bounded too.
    private static final int MESSAGE_BYTES = 256;

    /// The bytes charged for each range of a list.
    private static final int RANGE_BYTES = 64;

    /// The most data that is made durable in one batch.
    private static final int BATCH_BYTES_MAX = Budgets.HUB_QUEUE;

    /// How long recovery points are withheld while a known volume is missing. After that it counts as removed from
    /// the machine.
    private static final Duration MISSING_VOLUME_TIMEOUT = Duration.ofMinutes(1);

    /// The silence after which another agent may take over, as after a crash of the source host.
    private static final Duration TAKEOVER_SILENCE = Protocol.HEARTBEAT.multipliedBy(3);

    private final String machine;
    private final ReplicationProgress progress;
    private final MessageChannel channel;
    private final Replica replica;
    private final PointCatalog points;
    private final Deadline pointsFrom;
    private final List<Volume> volumes;
    private final Set<Integer> present;
    private final ResyncRequester rounds;
    private final BlockingQueue<Message> received = new LinkedBlockingQueue<>();
    private final Semaphore queueSpace = new Semaphore(WAITING_BYTES_MAX);
    private final CountDownLatch ended = new CountDownLatch(1);

    /// When the agent counts as silent; never while the receiver is waiting for queue space.
    private volatile Deadline silence = Deadline.after(Protocol.SILENCE_MAX);

    /// The agent's time of the last point that was kept, or 0.
    private volatile long pointMillis;

    private volatile Deadline takeover = Deadline.after(TAKEOVER_SILENCE);
    private volatile boolean isFenced;
    private long sequence;
    private boolean isSendBroken;
    private Consumer<Message.HistoryRes> positionListener = _ -> {};
    private Runnable beforeFirstPoint = () -> {};

    /// Creates a link after the handshake.
    ///
    /// @param volumes all volumes that the machine has ever had, by number
    /// @param present the numbers of the volumes that the agent reported
    AgentLink(
            String machine,
            ReplicationProgress progress,
            MessageChannel channel,
            Replica replica,
            PointCatalog points,
            List<Volume> volumes,
            Set<Integer> present) {
        boolean hasAllVolumes = IntStream.range(0, volumes.size())
                .allMatch(number -> present.contains(number) || points.isRemoved(number));
        this.pointsFrom = Deadline.after(hasAllVolumes ? Duration.ZERO : MISSING_VOLUME_TIMEOUT);
        this.points = points;
        this.machine = machine;
        this.progress = progress;
        this.channel = channel;
        this.replica = replica;
        this.volumes = volumes;
        this.present = present;
        this.rounds = new ResyncRequester(channel, replica.images());
        progress.setAborting(false);
        this.sequence = replica.journal().confirmed();
    }

    /// Applies the agent's messages until the connection ends. The caller then closes the channel.
    ///
    /// @throws IOException with the cause, unless the agent shut down cleanly
    void run() throws IOException, InterruptedException {
        Thread.ofVirtual().name("receive " + machine).start(this::receive);
        Thread heartbeats = Thread.ofVirtual().name("heartbeat " + machine).start(this::keepAlive);
        progress.watchLink(() -> !heartbeats.isAlive());
        try {
            rounds.begin();
            do {
                acknowledge();
            } while (applyNext());
        } finally {
            ended.countDown();
            // Unblock the receiver, so that it notices the end of the connection.
            queueSpace.release(WAITING_BYTES_MAX);
        }
    }

    /// Sends an acknowledgement and further resync requests. If sending fails, the messages already received are
    /// still applied.
    ///
    /// @throws BlockException if the replica cannot be read
    private void acknowledge() throws BlockException {
        if (!isSendBroken) {
            try {
                channel.write(ack());
                rounds.ask();
                channel.flush();
            } catch (BlockException e) {
                throw e;
            } catch (IOException _) {
                isSendBroken = true;
            }
        }
    }

    private Message.Ack ack() {
        return new Message.Ack(
                replica.journal().confirmed(),
                pointMillis,
                Time.millis(),
                progress.maxLag().toMillis(),
                progress.pause() != null);
    }

    /// Closes the connection and waits until the received messages have been applied.
    void end() throws IOException, InterruptedException {
        progress.setAborting(true);
        channel.close();
        ended.await();
    }

    /// Sets the receiver of the agent's positions, and the action after the first resync. Called before [#run].
    void setListeners(Consumer<Message.HistoryRes> positions, Runnable resynced) {
        positionListener = positions;
        beforeFirstPoint = resynced;
    }

    /// Whether the agent is sending, however slowly, or is waiting for the hub to receive.
    boolean isAlive() {
        return !takeover.hasPassed();
    }

    /// Makes the agent's position advance even if its guest is idle, so that all copies of its disks become older.
    void supersedeCopies() {
        rounds.requestAnyCluster();
    }

    /// Whether [#run] has finished.
    public boolean hasEnded() {
        return ended.getCount() == 0;
    }

    /// Whether recovery points are withheld because a volume is missing.
    public boolean isAwaitingVolume() {
        return !pointsFrom.hasPassed();
    }

    /// Sets whether the agent is to reject its guest's writes, from the next [#mark] on.
    public void setFenced(boolean now) {
        isFenced = now;
    }

    /// Returns the amount received on this connection.
    public long receivedBytes() {
        return channel.receivedBytes();
    }

    /// Requests a named point from the agent.
    public void mark(String name, boolean quiesce) throws IOException {
        channel.write(new Message.Mark(quiesce, name, isFenced));
        channel.flush();
    }

    private void receive() {
        String reason = "the hub closed the connection";
        try {
            while (true) {
                Message message = channel.read();
                silence = Deadline.after(Time.UNLIMITED);
                queueSpace.acquire(bytes(message));
                received.put(message);
                silence = Deadline.after(Protocol.SILENCE_MAX);
            }
        } catch (IOException e) {
            reason = e.getMessage() == null ? reason : e.getMessage();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            // The applying thread must learn of the end, whatever caused it.
            boolean _ = received.add(new Message.Refused(reason));
        }
    }

    private static int bytes(Message message) {
        int data = switch (message) {
            case Message.ProtectedWrite write -> write.data().remaining();
            case Message.RemoteIoRes read -> read.data().remaining();
            case Message.StaleRes stale -> stale.ranges().size() * RANGE_BYTES;
            case Message.HashRes compared -> compared.differs().remaining();
            case Message.Point point -> point.name().length();
            case Message.Refused refused -> refused.reason().length();
            case Message.HistoryRes report -> report.volume().length();
            default -> 0;
        };
        return Math.min(WAITING_BYTES_MAX, MESSAGE_BYTES + data);
    }

    private void keepAlive() {
        try {
            long seenBytes = 0;
            while (!Time.await(ended, Protocol.HEARTBEAT)) {
                if (seenBytes != receivedBytes() || queueSpace.hasQueuedThreads()) {
                    seenBytes = receivedBytes();
                    takeover = Deadline.after(TAKEOVER_SILENCE);
                }
                if (silence.hasPassed()) {
                    channel.close();
                    return;
                }
                channel.write(ack());
                channel.flush();
            }
        } catch (IOException _) {
            // The receiver reports the cause.
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /// Applies a batch of changes, or handles one other message.
    ///
    /// @return false if the agent has shut down
    private boolean applyNext() throws IOException, InterruptedException {
        List<VolumeChange> changes = new ArrayList<>();
        int bytes = 0;
        Message next = received.take();
        while (isChange(next)) {
            bytes += bytes(next);
            add(changes, next);
            if (bytes >= BATCH_BYTES_MAX || !isChange(received.peek())) {
                apply(changes);
                queueSpace.release(bytes);
                return true;
            }
            next = received.remove();
        }
        queueSpace.release(bytes(next));
        return handle(next);
    }

    private static boolean isChange(@Nullable Message message) {
        return message instanceof Message.ProtectedWrite || message instanceof Message.RemoteIoRes;
    }

    private void add(List<VolumeChange> changes, Message message) throws IOException {
        switch (message) {
            case Message.ProtectedWrite write -> {
                long offset = write.offsetSectors() * SECTOR_BYTES;
                long length = (long) write.sizeSectors() * SECTOR_BYTES;
                check(write.volumeId(), offset, length);
                advanceSequence(write.sequence());
                if (write.status() == 0) {
                    changes.add(new VolumeChange((int) write.volumeId(), offset, length, write.data()));
                }
            }
            case Message.RemoteIoRes read -> {
                Message.Range range = rounds.answered(read.reqId(), read.ioStatus() == 0);
                if (range == null || range.volumeId() != read.volumeId()) {
                    throw new IOException("protocol error: reply to no request, ID " + read.reqId());
                }
                long length = range.sizeSectors() * SECTOR_BYTES;
                if (read.data().hasRemaining() && read.data().remaining() != length) {
                    throw new IOException("protocol error: requested %d bytes but received %d"
                            .formatted(length, read.data().remaining()));
                }
                advanceSequence(read.sequence());
                if (read.ioStatus() == 0) {
                    long offset = range.offsetSectors() * SECTOR_BYTES;
                    changes.add(new VolumeChange((int) range.volumeId(), offset, length, read.data()));
                }
            }
            default -> throw new IllegalArgumentException(message + " changes nothing");
        }
    }

    private void advanceSequence(long next) throws IOException {
        if (next <= sequence) {
            throw new IOException("protocol error: sequence number %d came after %d".formatted(next, sequence));
        }
        sequence = next;
    }

    private void check(long volume, long offset, long length) throws IOException {
        if (volume < 0 || volume >= volumes.size()) {
            throw new IOException("protocol error: there is no volume " + volume);
        }
        Volume known = volumes.get((int) volume);
        if (offset > known.bytes() - length) {
            throw new IOException("protocol error: %d bytes at %d extend beyond the end of %s"
                    .formatted(length, offset, known.name()));
        }
    }

    private void apply(List<VolumeChange> changes) throws IOException {
        replica.space().admit(VolumeChange.spaceBytes(changes));
        replica.apply(changes, sequence);
        progress.resumed();
    }

    private boolean handle(Message message) throws IOException {
        switch (message) {
            case Message.Point point -> {
                if (!point.name().isEmpty()
                        && !Protocol.NAME.matcher(point.name()).matches()) {
                    throw new IOException("invalid recovery point name '%s'".formatted(point.name()));
                }
                boolean isKept = point.exact() && pointsFrom.hasPassed();
                // The agent cannot convert its clock before the first acknowledgement.
                long taken = point.hubMillis() == 0 ? Time.millis() : Math.min(Time.millis(), point.hubMillis());
                if (isKept && rounds.repairBefore(point, present)) {
                    mark(point.name(), point.quiesced());
                    return true;
                } else if (isKept) {
                    beforeFirstPoint.run();
                    beforeFirstPoint = () -> {};
                    points.add(
                            point,
                            progress.nameOf(point),
                            taken,
                            present.stream().collect(Collectors.toMap(number -> number, volumes::get)));
                    progress.resumed();
                    present.forEach(rounds::repair);
                }
                progress.reached(isKept ? point : point.inexact());
                if (isKept) {
                    pointMillis = point.timeMillis();
                }
                if (point.staleBytes() > 0) {
                    rounds.begin();
                }
            }
            case Message.StaleRes stale -> {
                for (Message.Range range : stale.ranges()) {
                    check(range.volumeId(), range.offsetSectors() * SECTOR_BYTES, range.sizeSectors() * SECTOR_BYTES);
                }
                rounds.take(stale);
            }
            case Message.HashRes compared -> rounds.take(compared);
            case Message.HistoryRes report -> positionListener.accept(report);
            case Message.AgentShutdown _ -> {
                return false;
            }
            case Message.Refused refused -> throw new IOException(refused.reason());
            default ->
                throw new IOException("protocol error: unexpected message "
                        + message.getClass().getSimpleName());
        }
        return true;
    }
}
