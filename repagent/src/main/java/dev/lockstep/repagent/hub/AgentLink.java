package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.MachineRecord.Volume;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// One connection of a machine's agent while the machine is protected. A thread receives, one makes
/// the changes durable, and one keeps the connection alive.
final class AgentLink {
    /// What may wait in memory to be applied; one message may be larger, and waits alone.
    private static final int WAITING_BYTES_MAX = 16 << 20;

    /// What any message counts for, so that small ones are bounded too.
    private static final int MESSAGE_BYTES = 256;

    /// What a range takes in a list.
    private static final int RANGE_BYTES = 64;

    /// Changes are made durable together up to so much.
    private static final int BATCH_BYTES_MAX = 16 << 20;

    /// A disk that the agent has not opened by then has left the machine. Before, a moment of the
    /// others is none of the machine.
    private static final Duration DISK_PATIENCE = Duration.ofMinutes(1);

    private final String machine;
    private final Progress progress;
    private final MessageChannel channel;
    private final Replica replica;
    private final Instant momentsFrom;
    private final List<Volume> volumes;
    private final Set<Integer> present;
    private final SyncRounds rounds;
    private final BlockingQueue<Message> received = new LinkedBlockingQueue<>();
    private final Semaphore room = new Semaphore(WAITING_BYTES_MAX);
    private final CountDownLatch ended = new CountDownLatch(1);

    /// When the connection was last known to live; far in the future while nobody listens.
    private volatile Instant heard = Instant.now();

    private long sequence;
    private boolean isDeaf;

    /// @param volumes those that the machine ever had, by their numbers
    /// @param present the numbers of those that the agent reported
    AgentLink(
            String machine,
            Progress progress,
            MessageChannel channel,
            Replica replica,
            List<Volume> volumes,
            Set<Integer> present) {
        boolean isWhole = present.size() == volumes.size();
        this.momentsFrom = isWhole ? Instant.MIN : Instant.now().plus(DISK_PATIENCE);
        this.machine = machine;
        this.progress = progress;
        this.channel = channel;
        this.replica = replica;
        this.volumes = volumes;
        this.present = present;
        this.rounds = new SyncRounds(channel, replica.images());
        progress.hurry(false);
        this.sequence = replica.journal().confirmed();
    }

    /// Takes what the agent sends until one of them ends it.
    ///
    /// Whoever made the connection closes it then.
    ///
    /// @throws IOException with the reason why it ended, if the agent did not say goodbye
    void run() throws IOException, InterruptedException {
        Thread.ofVirtual().name("receive " + machine).start(this::receive);
        Thread.ofVirtual().name("heartbeat " + machine).start(this::keepAlive);
        try {
            rounds.check(LastPlaces.of(replica.journal(), volumes, present));
            rounds.begin();
            do {
                answer();
            } while (applyNext());
        } finally {
            ended.countDown();
            // The receiver may wait for room, and is to find that the connection ends.
            room.release(WAITING_BYTES_MAX);
        }
    }

    /// Tells the agent what is durable, and asks for more. If it does not hear any more, what it
    /// sent counts all the same.
    ///
    /// @throws BlockException if the replica cannot be read
    private void answer() throws BlockException {
        if (!isDeaf) {
            try {
                channel.write(new Message.Ack(replica.journal().confirmed()));
                rounds.ask();
                channel.flush();
            } catch (BlockException e) {
                throw e;
            } catch (IOException _) {
                isDeaf = true;
            }
        }
    }

    /// Hangs up, and waits until what was received is applied.
    void end() throws IOException, InterruptedException {
        progress.hurry(true);
        channel.close();
        ended.await();
    }

    /// Whether nothing more is taken from the agent.
    boolean hasEnded() {
        return ended.getCount() == 0;
    }

    /// Asks for a moment now.
    void mark(String name, boolean quiesce) throws IOException {
        channel.write(new Message.Mark(quiesce, name));
        channel.flush();
    }

    private void receive() {
        String reason = "the hub hung up";
        try {
            while (true) {
                Message message = channel.read();
                heard = Instant.MAX;
                room.acquire(bytes(message));
                received.put(message);
                heard = Instant.now();
            }
        } catch (IOException e) {
            reason = e.getMessage() == null ? reason : e.getMessage();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            // Whatever ended it, who applies must learn of it.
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
            default -> 0;
        };
        return Math.min(WAITING_BYTES_MAX, MESSAGE_BYTES + data);
    }

    private void keepAlive() {
        try {
            while (!ended.await(Protocol.HEARTBEAT.toMillis(), TimeUnit.MILLISECONDS)) {
                if (heard.isBefore(Instant.now().minus(Protocol.SILENCE_MAX))) {
                    channel.close();
                    return;
                }
                channel.write(new Message.Ack(replica.journal().confirmed()));
                channel.flush();
            }
        } catch (IOException _) {
            // The receiver says why.
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /// Applies changes that came together, or does what one other message says.
    ///
    /// @return false if the agent said goodbye
    private boolean applyNext() throws IOException, InterruptedException {
        List<VolumeChange> changes = new ArrayList<>();
        int bytes = 0;
        Message next = received.take();
        while (isChange(next)) {
            bytes += bytes(next);
            add(changes, next);
            if (bytes >= BATCH_BYTES_MAX || !isChange(received.peek())) {
                apply(changes);
                room.release(bytes);
                return true;
            }
            next = received.remove();
        }
        room.release(bytes(next));
        return handle(next);
    }

    private static boolean isChange(@Nullable Message message) {
        return message instanceof Message.ProtectedWrite || message instanceof Message.RemoteIoRes;
    }

    private void add(List<VolumeChange> changes, Message message) throws IOException {
        switch (message) {
            case Message.ProtectedWrite write -> {
                long offset = write.offsetSectors() * Protocol.SECTOR_BYTES;
                long length = (long) write.sizeSectors() * Protocol.SECTOR_BYTES;
                check(write.volumeId(), offset, length);
                follow(write.sequence());
                if (write.status() == 0) {
                    changes.add(new VolumeChange((int) write.volumeId(), offset, length, write.data()));
                }
            }
            case Message.RemoteIoRes read -> {
                Message.Range range = rounds.answered(read.reqId(), read.ioStatus() == 0);
                if (range == null || range.volumeId() != read.volumeId()) {
                    throw new IOException("an answer to no request: " + read.reqId());
                }
                long length = range.sizeSectors() * Protocol.SECTOR_BYTES;
                if (read.data().hasRemaining() && read.data().remaining() != length) {
                    throw new IOException("%d bytes were asked for and %d came"
                            .formatted(length, read.data().remaining()));
                }
                follow(read.sequence());
                if (read.ioStatus() == 0) {
                    long offset = range.offsetSectors() * Protocol.SECTOR_BYTES;
                    changes.add(new VolumeChange((int) range.volumeId(), offset, length, read.data()));
                }
            }
            default -> throw new IllegalArgumentException(message + " changes nothing");
        }
    }

    private void follow(long next) throws IOException {
        if (next <= sequence) {
            throw new IOException("number %d came after %d".formatted(next, sequence));
        }
        sequence = next;
    }

    private void check(long volume, long offset, long length) throws IOException {
        if (volume < 0 || volume >= volumes.size()) {
            throw new IOException("there is no volume " + volume);
        }
        Volume known = volumes.get((int) volume);
        if (offset > known.bytes() - length) {
            throw new IOException("%d bytes at %d reach beyond the end of %s".formatted(length, offset, known.name()));
        }
    }

    private void apply(List<VolumeChange> changes) throws IOException {
        replica.apply(changes, sequence);
        progress.resumed();
    }

    private boolean handle(Message message) throws IOException {
        switch (message) {
            case Message.Point point -> {
                if (!point.name().isEmpty()
                        && !Protocol.NAME.matcher(point.name()).matches()) {
                    throw new IOException("'%s' is no name for a moment".formatted(point.name()));
                }
                boolean isKept =
                        point.exact() && rounds.isChecked() && Instant.now().isAfter(momentsFrom);
                if (isKept) {
                    Instant time = Instant.ofEpochMilli(point.timeMillis());
                    replica.reach(new RecoveryPoint(sequence, time, point.quiesced(), point.name()));
                    progress.resumed();
                    present.forEach(rounds::repair);
                }
                progress.reached(isKept ? point : point.inexact());
                if (point.staleBytes() > 0) {
                    rounds.begin();
                }
            }
            case Message.StaleRes stale -> {
                for (Message.Range range : stale.ranges()) {
                    check(
                            range.volumeId(),
                            range.offsetSectors() * Protocol.SECTOR_BYTES,
                            range.sizeSectors() * Protocol.SECTOR_BYTES);
                }
                rounds.take(stale);
            }
            case Message.HashRes compared -> rounds.take(compared);
            case Message.AgentShutdown _ -> {
                return false;
            }
            case Message.Refused refused -> throw new IOException(refused.reason());
            default ->
                throw new IOException("an unexpected " + message.getClass().getSimpleName());
        }
        return true;
    }
}
