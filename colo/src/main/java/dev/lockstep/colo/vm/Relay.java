package dev.lockstep.colo.vm;

import dev.lockstep.colo.Actor;
import dev.lockstep.colo.Signal;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.node.SupervisedNode;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channel;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/// The secondary's end of the migration stream. It passes each checkpoint to the standby QEMU, and holds
/// the last byte until the node has committed the checkpoint of the disks.
///
/// The return stream carries QEMU's messages. Before each `VMSTATE_LOADED` the relay inserts a report:
/// [#REPORT], then for how many microseconds it held the last byte, both as 32-bit numbers.
final class Relay {
    /// Marks the relay's report in the return stream. QEMU has no such message.
    static final int REPORT = -1;

    private final SupervisedNode node;
    private final SocketChannel qemu;
    private final Duration timeout;
    private final Actor.Work preparation;
    private final Signal changed = new Signal();

    private volatile @Nullable ByteChannel primary;
    private volatile boolean closed;
    private volatile boolean ended;
    private volatile boolean returnEnded;
    private volatile @Nullable IOException failure;

    /// Whether the standby QEMU has loaded the first copy, so that checkpoints follow.
    private volatile boolean ready;

    /// Whether a checkpoint is committed on the disks, and the standby QEMU has not loaded it yet.
    private volatile boolean loading;

    private volatile boolean committed;
    private volatile int heldMicros;

    /// Connects to a standby QEMU that listens.
    ///
    /// @param timeout how long QEMU may take to load a checkpoint
    /// @param preparation runs before each checkpoint, while the primary's guest still runs
    Relay(SupervisedNode node, Path socket, Duration timeout, Actor.Work preparation) throws IOException {
        this.preparation = preparation;
        this.node = node;
        this.timeout = timeout;
        qemu = SocketChannel.open(UnixDomainSocketAddress.of(socket));
    }

    /// Relays the stream until it ends.
    void run(ByteChannel channel) {
        primary = channel;
        try {
            if (!closed) {
                Thread.ofPlatform().daemon().name("vm-relay-return").start(() -> relayReturn(channel));
                relay(new StreamCursor(channel, qemu));
            }
        } catch (IOException e) {
            failure = e;
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            ended = true;
            changed.signal();
        }
    }

    private void relay(StreamCursor stream) throws IOException, InterruptedException {
        // The primary sends nothing between the end of the first copy and CHECKPOINT_READY.
        for (int bytes = stream.await(1); !ready; bytes = stream.await(1)) {
            stream.skip(bytes);
        }
        while (true) {
            int _ = stream.await(1);
            preparation.run();
            CheckpointParser.readUpToLastByte(stream);
            long begin = System.nanoTime();
            node.order(Order.Supervise.COMMIT_MEMORY);
            loading = true;
            committed = true;
            heldMicros = (int) TimeUnit.NANOSECONDS.toMicros(System.nanoTime() - begin);
            stream.skip(1);
            stream.flush();
            // The end of the relay must not close the socket under a QEMU that still has to answer.
            if (!changed.await(() -> !loading || returnEnded, timeout.toNanos()) || loading) {
                throw new IOException("the standby QEMU did not load a checkpoint");
            }
        }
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
                    closeQuietly(channel);
                }
            }
        } catch (IOException _) {
            returnEnded = true;
            changed.signal();
            closeQuietly(channel);
        }
    }

    /// Until `CHECKPOINT_READY`, QEMU also sends messages of the return path: a type other than 0 and a
    /// length of 16 bits each, and the data.
    private ByteBuffer nextReturnMessage(DataInputStream messages) throws IOException {
        int header = messages.readInt();
        byte[] data = messages.readNBytes(header >>> Short.SIZE == 0 ? 0 : header & 0xffff);
        ByteBuffer message = ByteBuffer.allocate(3 * Integer.BYTES + data.length);
        if (ColoMessage.CHECKPOINT_READY.is(header)) {
            ready = true;
        } else if (ColoMessage.VMSTATE_LOADED.is(header)) {
            message.putInt(REPORT).putInt(heldMicros);
            loading = false;
            changed.signal();
        }
        return message.putInt(header).put(data).flip();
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
        return failure instanceof Unsupported cause ? Optional.ofNullable(cause.getMessage()) : Optional.empty();
    }

    /// Ends the stream, after the standby QEMU has loaded a checkpoint that is committed already.
    ///
    /// @return whether the guest's memory belongs to the last checkpoint that the relay has committed
    boolean finish() {
        closePrimary();
        boolean consistent = changed.await(() -> ended, timeout.toNanos()) && committed && !isBroken();
        closeQuietly(qemu);
        return consistent;
    }

    /// Ends the stream at once.
    void close() {
        closePrimary();
        closeQuietly(qemu);
    }

    private void closePrimary() {
        closed = true;
        ByteChannel channel = primary;
        if (channel != null) {
            closeQuietly(channel);
        }
    }

    /// Closes a channel that is abandoned whether or not that succeeds.
    static void closeQuietly(Channel channel) {
        try {
            channel.close();
        } catch (IOException _) {
            // Nothing more is sent or received on it.
        }
    }
}
