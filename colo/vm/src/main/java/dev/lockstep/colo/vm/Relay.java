package dev.lockstep.colo.vm;

import dev.lockstep.block.Closer;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.qemu.CheckpointParser;
import dev.lockstep.colo.vm.qemu.ColoMessage;
import dev.lockstep.colo.vm.qemu.Flash;
import dev.lockstep.colo.vm.qemu.StreamCursor;
import dev.lockstep.colo.vm.qemu.Unsupported;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The secondary's end of the migration stream. It passes each checkpoint to the standby QEMU, and holds
/// the last byte until the node has committed the checkpoint of the disks.
///
/// The return stream carries QEMU's messages. Before each `VMSTATE_LOADED` the relay inserts a report:
/// [#REPORT], then for how many microseconds it held the last byte, both as 32-bit numbers. It also sends
/// reports while QEMU is busy loading, because gigabytes of empty pages fit into the socket buffers.
final class Relay {
    /// Marks the relay's report in the return stream. QEMU has no such message.
    static final int REPORT = -1;

    private static final Duration PROGRESS_INTERVAL = Duration.ofMillis(200);

    private final SupervisedNode node;
    private final Guest guest;
    private final Flash flash;
    private final SocketChannel qemu;
    private final Duration timeout;
    private final Task.Action pause;
    private final AtomicLong returnMessages = new AtomicLong();
    private final Notifier changed = new Notifier();

    private volatile @Nullable ByteChannel primary;
    private volatile boolean closed;
    private volatile boolean ended;
    private volatile boolean returnEnded;
    private volatile Optional<String> unsupported = Optional.empty();
    private volatile long progress;

    /// Whether the standby QEMU has loaded the first copy, so that checkpoints follow.
    private volatile boolean ready;

    /// Whether a checkpoint is committed on the disks, and the standby QEMU has not loaded it yet.
    private volatile boolean loading;

    private volatile boolean committed;
    private volatile int heldMicros;

    /// Connects to a standby QEMU that listens.
    ///
    /// @param timeout how long QEMU may take to load a checkpoint
    Relay(SupervisedNode node, Guest guest, Duration timeout) throws IOException, InterruptedException {
        this.node = node;
        this.guest = guest;
        this.timeout = timeout;
        flash = guest.newFlash();
        pause = guest.migration().standbyPause();
        qemu = SocketChannel.open(UnixDomainSocketAddress.of(guest.directory().migration()));
    }

    /// Relays the stream until it ends.
    void run(ByteChannel channel) {
        primary = channel;
        try {
            if (!closed) {
                Thread.ofPlatform().daemon().name("vm-relay-return").start(() -> relayReturn(channel));
                StreamCursor stream = new StreamCursor(channel, qemu);
                Thread.ofVirtual().name("vm-relay-progress").start(() -> reportProgress(stream, channel));
                relay(stream);
            }
        } catch (Unsupported e) {
            unsupported = Optional.ofNullable(e.getMessage());
        } catch (IOException _) {
            // The primary reports the end of the stream.
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            ended = true;
            changed.signal();
        }
    }

    private void relay(StreamCursor stream) throws IOException, InterruptedException {
        // The primary sends nothing between the end of the first copy and CHECKPOINT_READY.
        stream.skipUntil(() -> ready);
        while (true) {
            pause.run();
            CheckpointParser.readUpToLastByte(stream);
            flash.receiveChanges(stream);
            int _ = stream.await(1);
            long begin = System.nanoTime();
            node.order(Order.Supervise.COMMIT_MEMORY);
            loading = true;
            committed = true;
            heldMicros = (int) TimeUnit.NANOSECONDS.toMicros(System.nanoTime() - begin);
            flash.restore();
            stream.skip(1);
            stream.flush();
            // The end of the relay must not close the socket under a QEMU that still has to answer.
            if (!changed.awaitUninterruptibly(() -> !loading || returnEnded, timeout.toNanos()) || loading) {
                throw new IOException("the standby QEMU did not load a checkpoint");
            }
        }
    }

    /// QEMU's resident memory shows that it loads the part of the first copy that is in its socket.
    private void reportProgress(StreamCursor stream, ByteChannel channel) {
        try {
            while (!ended) {
                long messages = returnMessages.get();
                Thread.sleep(PROGRESS_INTERVAL);
                long before = progress;
                progress = stream.writtenBytes() + (ready ? 0 : guest.qemu().residentPages());
                if (progress != before && messages == returnMessages.get()) {
                    StreamCursor.write(
                            channel,
                            putReport(ByteBuffer.allocate(2 * Integer.BYTES)).flip());
                }
            }
        } catch (IOException | InterruptedException _) {
            // The stream or QEMU has ended.
        }
    }

    private ByteBuffer putReport(ByteBuffer message) {
        return message.putInt(REPORT).putInt(heldMicros);
    }

    /// Keeps reading when the primary is gone, because QEMU may still be loading the last checkpoint.
    private void relayReturn(ByteChannel channel) {
        try {
            DataInputStream messages = new DataInputStream(Channels.newInputStream(qemu));
            while (true) {
                ByteBuffer message = nextReturnMessage(messages);
                try {
                    StreamCursor.write(channel, message);
                } catch (IOException _) {
                    Closer.closeQuietly(channel);
                }
            }
        } catch (IOException _) {
            returnEnded = true;
            changed.signal();
            Closer.closeQuietly(channel);
        }
    }

    /// Until `CHECKPOINT_READY`, QEMU also sends messages of the return path: a type other than 0 and a
    /// length of 16 bits each, and the data.
    private ByteBuffer nextReturnMessage(DataInputStream messages) throws IOException {
        int header = messages.readInt();
        returnMessages.incrementAndGet();
        byte[] data = messages.readNBytes(header >>> Short.SIZE == 0 ? 0 : header & 0xffff);
        ByteBuffer message = ByteBuffer.allocate(3 * Integer.BYTES + data.length);
        if (ColoMessage.CHECKPOINT_READY.is(header)) {
            ready = true;
        } else if (ColoMessage.VMSTATE_LOADED.is(header)) {
            ByteBuffer _ = putReport(message);
            loading = false;
            changed.signal();
        }
        return message.putInt(header).put(data).flip();
    }

    /// Returns a number that changes while QEMU loads memory.
    long progress() {
        return progress;
    }

    boolean isEnded() {
        return ended;
    }

    /// Whether the standby QEMU has failed, so that its memory may not match the checkpoint of the disks.
    boolean isBroken() {
        return returnEnded || (ended && loading);
    }

    /// Returns why the stream cannot be relayed with this configuration.
    Optional<String> unsupported() {
        return unsupported;
    }

    /// Ends the stream because of this host's configuration. The standby guest stays until the primary discards it.
    void reject(String reason) {
        unsupported = Optional.of(reason);
        closePrimary();
    }

    /// Ends the stream, after the standby QEMU has loaded a checkpoint that is committed already.
    ///
    /// @return whether the guest's memory belongs to the last checkpoint that the relay has committed
    boolean finish() {
        closePrimary();
        boolean consistent = changed.awaitUninterruptibly(() -> ended, timeout.toNanos()) && committed && !isBroken();
        Closer.closeQuietly(qemu);
        return consistent;
    }

    /// Ends the stream at once.
    void close() {
        closePrimary();
        Closer.closeQuietly(qemu);
    }

    private void closePrimary() {
        closed = true;
        ByteChannel channel = primary;
        if (channel != null) {
            Closer.closeQuietly(channel);
        }
    }
}
