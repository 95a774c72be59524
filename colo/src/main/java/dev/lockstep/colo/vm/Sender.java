package dev.lockstep.colo.vm;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.Actor;
import dev.lockstep.colo.Signal;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.Situation.Protection;
import dev.lockstep.colo.vm.Situation.StreamState;
import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channel;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Objects;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The primary's end of one migration stream, from the start of the standby guest until it is discarded.
///
/// It copies the stream between QEMU and the peer's [Relay], orders the checkpoint of the disks when the
/// guest has stopped, and releases the guest's output when a checkpoint has been loaded. It has a platform
/// thread for each direction. Its methods are called from any thread, and do not block unless they say so.
final class Sender {
    /// The shortest time for which the guest runs between two checkpoints.
    private static final Duration RUN_MIN = Duration.ofMillis(10);

    private static final Duration RELAX_INTERVAL = Duration.ofSeconds(1);

    private final SupervisedNode node;
    private final Guest guest;
    private final PeerSupervisor peer;
    private final Nonce session;
    private final Consumer<CheckpointLog.Sample> samples;
    private final Signal changed = new Signal();
    private final Queue<Channel> channels = new ConcurrentLinkedQueue<>();
    private final AtomicReference<@Nullable IOException> end = new AtomicReference<>();
    private final AtomicBoolean discarding = new AtomicBoolean();
    private final AtomicLong sentBytes = new AtomicLong();
    private final Thread thread = Thread.ofPlatform().daemon().name("vm-send").unstarted(this::run);

    private volatile long endedNanos;
    private volatile boolean streaming;
    private volatile boolean paused;
    private volatile boolean writing;
    /// Whether the standby QEMU has loaded the first copy.
    private volatile boolean ready;

    /// Whether the guest has resumed since. A request for a checkpoint can crash QEMU before that.
    private volatile boolean started;

    /// Whether the stream waits for the next periodic checkpoint, and none has been requested.
    private volatile boolean idle;

    private volatile @Nullable Thread returnThread;

    /// Whether the standby guest has stopped, so that QEMU's next message is `VMSTATE_SEND`.
    private volatile boolean replied;

    private volatile boolean established;
    private volatile boolean parking;
    private volatile boolean parked;
    private volatile boolean discarded;
    private volatile Optional<String> peerComplaint = Optional.empty();

    /// The standby guest is usable only after a checkpoint, so the first is wanted at once.
    private volatile boolean checkpointWanted = true;

    /// The earliest time for a checkpoint on request. It leaves the guest at least half of the time.
    private volatile long nextCheckpointNanos = System.nanoTime();

    /// The checkpoint that has been loaded, until QEMU reports the length of its pause.
    private final AtomicReference<CheckpointLog.@Nullable Sample> loaded = new AtomicReference<>();

    /// @param samples receives each checkpoint, and must not block
    Sender(
            SupervisedNode node,
            Guest guest,
            PeerSupervisor peer,
            Nonce session,
            Consumer<CheckpointLog.Sample> samples) {
        this.node = node;
        this.guest = guest;
        this.peer = peer;
        this.session = session;
        this.samples = samples;
    }

    void start() {
        guest.qemu().onPause(this::resumed);
        guest.onOutput(this::requestCheckpoint);
        thread.start();
    }

    private void run() {
        try {
            guest.enableColo();
            // QEMU's COLO would continue a guest that a user has paused.
            if (!guest.qemu().execute("query-status").path("running").asBoolean()) {
                throw new IOException("the guest is paused");
            }
            ByteChannel relay = keep(peer.openStream());
            SocketChannel qemu = keep(connectQemu());
            returnThread = Thread.ofPlatform()
                    .daemon()
                    .name("vm-send-return")
                    .start(() -> guard(() -> copyReturn(relay, qemu)));
            Thread.ofVirtual().name("vm-checkpoints").start(() -> guard(this::triggerCheckpoints));
            copy(new StreamCursor(qemu, relay));
        } catch (IOException | InterruptedException | RuntimeException e) {
            fail(e);
        }
    }

    private SocketChannel connectQemu() throws IOException, InterruptedException {
        Path socket = guest.directory().migration();
        Files.deleteIfExists(socket);
        try (ServerSocketChannel listener = keep(ServerSocketChannel.open(StandardProtocolFamily.UNIX))) {
            listener.bind(UnixDomainSocketAddress.of(socket));
            streaming = true;
            if (guest.migration().losesLiveWrites()) {
                paused = true;
                JsonNode _ = guest.qemu().execute("stop");
            }
            guest.migration().send(socket);
            return listener.accept();
        }
    }

    /// The two QEMUs take turns, so the position in the protocol is known without parsing this direction.
    private void copy(StreamCursor stream) throws IOException {
        while (true) {
            int bytes = stream.await(1);
            writing = true;
            idle = false;
            if (replied) {
                replied = false;
                guest.holdOutput();
                node.submit(Order.Supervise.CHECKPOINT_WITH_MEMORY);
            }
            sentBytes.addAndGet(bytes);
            stream.skip(bytes);
            stream.flush();
            writing = false;
        }
    }

    private void copyReturn(ByteChannel relay, SocketChannel qemu) throws IOException {
        DataInputStream messages = new DataInputStream(new BufferedInputStream(Channels.newInputStream(relay)));
        long bytesBefore = 0;
        Duration storageWait = Duration.ZERO;
        while (true) {
            int header = messages.readInt();
            if (header == Relay.REPORT) {
                storageWait = Duration.of(messages.readInt(), ChronoUnit.MICROS);
                continue;
            }
            if (ColoMessage.CHECKPOINT_READY.is(header)) {
                ready = true;
            } else if (ColoMessage.CHECKPOINT_REPLY.is(header)) {
                bytesBefore = sentBytes.get();
                replied = true;
            } else if (ColoMessage.VMSTATE_LOADED.is(header)) {
                checkpointWanted = false;
                established = true;
                idle = true;
                guest.releaseOutput();
                if (parking) {
                    parked = true;
                    return;
                }
                loaded.set(new CheckpointLog.Sample(Duration.ZERO, storageWait, sentBytes.get() - bytesBefore));
            }
            byte[] data = messages.readNBytes(header >>> Short.SIZE == 0 ? 0 : header & 0xffff);
            StreamCursor.write(
                    qemu,
                    ByteBuffer.allocate(Integer.BYTES + data.length)
                            .putInt(header)
                            .put(data)
                            .flip());
        }
    }

    private void resumed(Duration pause) {
        if (ready && !started) {
            started = true;
            changed.signal();
        }
        CheckpointLog.Sample sample = loaded.getAndSet(null);
        if (sample != null) {
            nextCheckpointNanos = System.nanoTime() + Math.max(RUN_MIN.toNanos(), pause.toNanos());
            changed.signal();
            samples.accept(new CheckpointLog.Sample(pause, sample.storageWait(), sample.bytes()));
        }
    }

    private void triggerCheckpoints() throws IOException, InterruptedException {
        while (!changed.await(() -> started || isEnded(), RELAX_INTERVAL.toNanos())) {
            tolerateTimeout(guest.migration()::relaxDowntime);
        }
        while (true) {
            boolean _ = changed.await(() -> (checkpointWanted && loaded.get() == null) || isEnded(), Long.MAX_VALUE);
            if (isEnded()) {
                return;
            }
            long early = nextCheckpointNanos - System.nanoTime();
            if (early > 0) {
                TimeUnit.NANOSECONDS.sleep(early);
            } else {
                checkpointWanted = false;
                idle = false;
                tolerateTimeout(guest.migration()::checkpoint);
            }
        }
    }

    /// QEMU does not answer while it sends a large checkpoint. The supervisor detects a QEMU that hangs.
    private static void tolerateTimeout(Actor.Work command) throws IOException, InterruptedException {
        try {
            command.run();
        } catch (SocketTimeoutException _) {
            // QEMU runs the command when it is free.
        }
    }

    /// Takes a checkpoint soon.
    void requestCheckpoint() {
        if (!checkpointWanted) {
            checkpointWanted = true;
            changed.signal();
        }
    }

    /// Leaves the guest stopped at the next checkpoint, and takes that soon.
    void park() {
        if (!parking) {
            parking = true;
            requestCheckpoint();
        }
    }

    /// Asks the secondary to discard its standby guest, unless a request is under way.
    void discardStandby() {
        if (discarding.compareAndSet(false, true)) {
            Thread.ofVirtual().name("vm-discard").start(() -> {
                try {
                    peerComplaint = peer.discardStandby();
                    discarded = true;
                } catch (IOException | InterruptedException _) {
                    // The pair loses its session too, or a later request succeeds.
                    LockSupport.parkNanos(Timing.TICK_NANOS);
                    discarding.set(false);
                }
            });
        }
    }

    /// Returns the state for the [Policy].
    Protection protection() {
        StreamState stream;
        if (!isEnded()) {
            stream = parked ? StreamState.PARKED : StreamState.OPEN;
        } else if (discarded) {
            stream = StreamState.DISCARDED;
        } else {
            stream = guest.qemu().answeredNanos() - endedNanos > 0 ? StreamState.ENDED : StreamState.INTERRUPTED;
        }
        return new Protection(session, stream, established);
    }

    /// Returns a number that stays the same only while an open stream makes no progress.
    long progress() {
        if (!streaming || isEnded()) {
            return System.nanoTime();
        }
        return idle ? ~sentBytes.get() : sentBytes.get();
    }

    /// Whether the stream may be silent for a whole checkpoint interval.
    boolean isIdle() {
        return idle;
    }

    /// Whether data is being sent to the secondary, for which QEMU may be waiting.
    boolean isWriting() {
        return writing && !isEnded();
    }

    /// Whether both hosts have accepted the guest, and QEMU has begun to send it.
    boolean isStreaming() {
        return streaming;
    }

    /// Takes one step towards letting the guest run without this stream, and returns whether that is complete.
    /// It waits for QEMU's answers.
    boolean releaseGuest() throws IOException, InterruptedException {
        if (streaming && !guest.migration().leave(started)) {
            return false;
        }
        if (paused) {
            JsonNode _ = guest.qemu().execute("cont");
        }
        return true;
    }

    /// Whether QEMU has begun to take checkpoints.
    boolean isReady() {
        return ready;
    }

    /// Returns why the stream has ended.
    IOException cause() {
        return peerComplaint.<IOException>map(Unsupported::new).orElseGet(() -> Objects.requireNonNull(end.get()));
    }

    boolean isEnded() {
        return end.get() != null;
    }

    /// Ends the stream, and waits until it can neither order a checkpoint nor release output.
    void close(String reason) throws InterruptedException {
        fail(new IOException(reason));
        thread.interrupt();
        thread.join();
        Thread other = returnThread;
        if (other != null) {
            other.join();
        }
    }

    private void guard(Actor.Work work) {
        try {
            work.run();
        } catch (IOException | InterruptedException | RuntimeException e) {
            fail(e);
        }
    }

    private void fail(Exception cause) {
        if (!isEnded()) {
            endedNanos = System.nanoTime();
            end.compareAndSet(null, describe(cause));
        }
        channels.forEach(Relay::closeQuietly);
        changed.signal();
    }

    private static IOException describe(Exception cause) {
        return switch (cause) {
            case EOFException _ -> new IOException("the migration stream has ended", cause);
            case IOException known when known.getMessage() != null -> known;
            default -> new IOException(cause.toString(), cause);
        };
    }

    /// Has a channel closed with the stream.
    private <C extends Channel> C keep(C channel) {
        channels.add(channel);
        if (isEnded()) {
            Relay.closeQuietly(channel);
        }
        return channel;
    }
}
