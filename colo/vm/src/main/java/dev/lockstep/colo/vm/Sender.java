package dev.lockstep.colo.vm;

import dev.lockstep.block.Closer;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.Situation.Protection;
import dev.lockstep.colo.vm.Situation.StreamState;
import dev.lockstep.colo.vm.qemu.CheckpointParser;
import dev.lockstep.colo.vm.qemu.ColoMessage;
import dev.lockstep.colo.vm.qemu.Flash;
import dev.lockstep.colo.vm.qemu.LocalState;
import dev.lockstep.colo.vm.qemu.StreamCursor;
import dev.lockstep.colo.vm.qemu.Unsupported;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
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
import java.util.List;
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
import tools.jackson.databind.JsonNode;

/// The primary's end of one migration stream, from the start of the standby guest until it is discarded.
///
/// It copies the stream between QEMU and the peer's [Relay], orders the checkpoint of the disks when the
/// memory is on its way, and releases the guest's output when a checkpoint has been loaded. It has a platform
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
    private final Notifier changed = new Notifier();
    private final Queue<Channel> channels = new ConcurrentLinkedQueue<>();
    private final AtomicReference<@Nullable IOException> end = new AtomicReference<>();
    private final AtomicBoolean discarding = new AtomicBoolean();
    private final AtomicLong reports = new AtomicLong();
    private final Thread thread = Thread.ofPlatform().daemon().name("vm-send").unstarted(this::run);

    private volatile long endedNanos;
    private volatile boolean streaming;
    private volatile boolean paused;
    private volatile @Nullable StreamCursor cursor;

    /// Whether the standby QEMU has loaded the first copy.
    private volatile boolean ready;

    /// Whether the guest has resumed since. A request for a checkpoint can crash QEMU before that.
    private volatile boolean started;

    /// Whether the stream waits for the next periodic checkpoint, and none has been requested.
    private volatile boolean idle;

    private volatile @Nullable Thread returnThread;

    /// Whether QEMU has begun a checkpoint and not sent all of it yet.
    private volatile boolean sending;

    /// When the last checkpoint began.
    private volatile long beginNanos;

    /// The bytes that had been sent when the standby QEMU last loaded the first copy or a checkpoint.
    private volatile long loadedBytes;

    private volatile boolean established;
    private volatile long establishedNanos;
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
            List<String> images = LocalState.writableImages(guest.qemu());
            guest.enableColo();
            // QEMU's COLO would continue a guest that a user has paused.
            if (!guest.qemu().execute("query-status").path("running").asBoolean()) {
                throw new IOException("the guest is paused");
            }
            Flash flash = guest.newFlash();
            ByteChannel relay = keep(peer.openStream(guest.describe()));
            SocketChannel qemu = keep(connectQemu());
            StreamCursor stream = new StreamCursor(qemu, relay);
            cursor = stream;
            returnThread = Thread.ofPlatform()
                    .daemon()
                    .name("vm-send-return")
                    .start(() -> guard(() -> copyReturn(relay, qemu)));
            Thread.ofVirtual().name("vm-checkpoints").start(() -> guard(this::triggerCheckpoints));
            copy(stream, flash, images);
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

    /// The order for the disks starts the pair's I/O time-out. It is given when QEMU has produced the whole
    /// checkpoint, so that neither a large one nor a QEMU that hangs costs the disks their replica.
    private void copy(StreamCursor stream, Flash flash, List<String> images) throws IOException, InterruptedException {
        stream.skipUntil(() -> ready);
        while (true) {
            int _ = stream.await(1);
            idle = false;
            beginNanos = System.nanoTime();
            sending = true;
            CheckpointParser.readUpToLastByte(stream);
            requireImages(images);
            stream.insert(flash.readChanges());
            sending = false;
            guest.holdOutput();
            node.submit(Order.Supervise.CHECKPOINT_WITH_MEMORY);
            stream.skip(1);
        }
    }

    private long sentBytes() {
        StreamCursor stream = cursor;
        return stream == null ? 0 : stream.writtenBytes();
    }

    private void copyReturn(ByteChannel relay, SocketChannel qemu) throws IOException {
        DataInputStream messages = new DataInputStream(new BufferedInputStream(Channels.newInputStream(relay)));
        Duration storageWait = Duration.ZERO;
        while (true) {
            int header = messages.readInt();
            if (header == Relay.REPORT) {
                storageWait = Duration.of(messages.readInt(), ChronoUnit.MICROS);
                reports.incrementAndGet();
                continue;
            }
            if (ColoMessage.CHECKPOINT_READY.is(header)) {
                loadedBytes = sentBytes();
                ready = true;
            } else if (ColoMessage.VMSTATE_LOADED.is(header)) {
                long bytes = unfinishedBytes();
                loadedBytes = sentBytes();
                checkpointWanted = false;
                if (!established) {
                    establishedNanos = System.nanoTime();
                    established = true;
                }
                idle = true;
                guest.releaseOutput();
                if (parking) {
                    parked = true;
                    return;
                }
                loaded.set(new CheckpointLog.Sample(Duration.ZERO, storageWait, bytes));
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
        while (!changed.awaitUninterruptibly(() -> started || isEnded(), RELAX_INTERVAL.toNanos())) {
            tolerateTimeout(guest.migration()::relaxDowntime);
        }
        while (true) {
            boolean _ = changed.awaitUninterruptibly(
                    () -> (checkpointWanted && loaded.get() == null) || isEnded(), Long.MAX_VALUE);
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

    /// A snapshot or a mirror through QEMU's monitor moves the guest off the pair's disks, and QEMU has no event for
    /// it. The guest is paused, so a checkpoint that passes has all its writes on those disks.
    private void requireImages(List<String> images) throws IOException, InterruptedException {
        while (true) {
            try {
                LocalState.requireOnly(guest.qemu(), images);
                return;
            } catch (SocketTimeoutException _) {
                // The supervisor detects a QEMU that hangs, and interrupts this thread.
            }
        }
    }

    /// QEMU does not answer while it sends a large checkpoint. The supervisor detects a QEMU that hangs.
    private static void tolerateTimeout(Task.Action command) throws IOException, InterruptedException {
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
        long steps = sentBytes() + reports.get();
        return idle ? ~steps : steps;
    }

    /// Returns when the checkpoint began that QEMU is sending; the present time if there is none.
    long sendingSinceNanos() {
        return sending && !isEnded() ? beginNanos : System.nanoTime();
    }

    /// Returns how much has been sent of the first copy or the checkpoint that is not loaded yet.
    long unfinishedBytes() {
        return sentBytes() - loadedBytes;
    }

    /// Returns for how long an ended stream has protected the guest.
    Duration protectedTime() {
        return Duration.ofNanos(established ? endedNanos - establishedNanos : 0);
    }

    /// Whether the stream may be silent for a whole checkpoint interval.
    boolean isIdle() {
        return idle;
    }

    /// Whether data is being sent to the secondary, for which QEMU may be waiting.
    boolean isWriting() {
        StreamCursor stream = cursor;
        return stream != null && stream.isWriting() && !isEnded();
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
        close(new IOException(reason));
    }

    /// Ends the stream with a cause, and waits until it can neither order a checkpoint nor release output.
    void close(IOException cause) throws InterruptedException {
        fail(cause);
        thread.interrupt();
        thread.join();
        Thread other = returnThread;
        if (other != null) {
            other.join();
        }
    }

    private void guard(Task.Action work) {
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
        channels.forEach(Closer::closeQuietly);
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
            Closer.closeQuietly(channel);
        }
        return channel;
    }
}
