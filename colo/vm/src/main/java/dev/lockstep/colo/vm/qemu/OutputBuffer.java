package dev.lockstep.colo.vm.qemu;

import java.io.BufferedInputStream;
import java.io.BufferedOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channels;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.ReentrantLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The outgoing frames of one NIC, on their way from QEMU's capturing filter to its injecting filter. Thread-safe.
///
/// QEMU's main loop blocks while it writes a frame. The reader is therefore a platform thread that never waits for the
/// writer. If the buffer is full, it drops the frame, as a switch does.
final class OutputBuffer implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");

    static final int CAPACITY_BYTES = 16 << 20;

    /// Each frame counts as at least this size. That limits the buffer to 8192 frames: QEMU queues 10,000 for a
    /// stopped guest's backend, and drops the rest.
    private static final int FRAME_COST_MIN = 2048;

    /// QEMU's `NET_BUFSIZE`. The injecting filter stops reading permanently after a longer frame.
    private static final int FRAME_BYTES_MAX = 4096 + 65536;

    private static final int VNET_HEADER_BYTES_MAX = 64;
    private static final int STREAM_BUFFER_BYTES = 1 << 16;
    private static final int ANNOUNCEMENT_BYTES = 60;
    private static final int ETHERTYPE_OFFSET = 12;
    private static final short ETHERTYPE_RARP = (short) 0x8035;

    private final String backend;
    private final ByteChannel fromQemu;
    private final ByteChannel toQemu;
    private final GuestNetwork.Host host;
    private final Thread writer;

    /// The free capacity in bytes, shared by `held` and `released`.
    private final Semaphore capacity = new Semaphore(CAPACITY_BYTES);

    private final BlockingQueue<byte[]> released = new LinkedBlockingQueue<>();

    /// Guards `held` and `holding`.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<byte[]> held = new ArrayList<>();
    private boolean holding;

    /// Whether a full buffer has been logged. Only the capturing thread uses it.
    private boolean hasDropped;

    /// Starts passing frames through. Takes ownership of both channels.
    ///
    /// @param backend the netdev's ID, for messages
    OutputBuffer(String backend, ByteChannel fromQemu, ByteChannel toQemu, GuestNetwork.Host host) {
        this.backend = backend;
        this.fromQemu = fromQemu;
        this.toQemu = toQemu;
        this.host = host;
        writer = Thread.ofPlatform().daemon().name("vm-inject-" + backend).start(this::writeFrames);
        Thread.ofPlatform().daemon().name("vm-capture-" + backend).start(this::readFrames);
    }

    /// Reads records of a 32-bit frame length, a 32-bit length of the virtio-net header, and the frame with that
    /// header.
    private void readFrames() {
        try (DataInputStream input =
                new DataInputStream(new BufferedInputStream(Channels.newInputStream(fromQemu), STREAM_BUFFER_BYTES))) {
            while (true) {
                int length = input.readInt();
                int headerLength = input.readInt();
                if (length <= 0
                        || length > FRAME_BYTES_MAX
                        || headerLength < 0
                        || headerLength > VNET_HEADER_BYTES_MAX) {
                    // A guest can chain descriptors into a frame of any length.
                    input.skipNBytes(Integer.toUnsignedLong(length));
                    continue;
                }
                byte[] frame = new byte[length];
                input.readFully(frame);
                enqueue(isAnnouncement(frame) ? prependHeader(frame, headerLength) : frame);
            }
        } catch (IOException e) {
            LOG.debug("stopped capturing the frames of netdev {}: {}", backend, e.toString());
        }
    }

    /// Whether this is a RARP frame of `announce-self`. QEMU creates it without a virtio-net header, and the flag that
    /// makes QEMU add one later is lost in the filter.
    private static boolean isAnnouncement(byte[] frame) {
        ByteBuffer bytes = ByteBuffer.wrap(frame);
        return frame.length == ANNOUNCEMENT_BYTES
                && bytes.getInt(0) == -1
                && bytes.getShort(ETHERTYPE_OFFSET) == ETHERTYPE_RARP;
    }

    private static byte[] prependHeader(byte[] frame, int headerLength) {
        return ByteBuffer.allocate(headerLength + frame.length)
                .put(headerLength, frame)
                .array();
    }

    private void enqueue(byte[] frame) {
        if (!capacity.tryAcquire(cost(frame))) {
            if (!hasDropped) {
                hasDropped = true;
                LOG.warn("netdev {} drops frames, because too many wait for a checkpoint", backend);
            }
            return;
        }
        boolean waits;
        lock.lock();
        try {
            waits = holding;
            (waits ? held : released).add(frame);
        } finally {
            lock.unlock();
        }
        if (waits) {
            host.requestCheckpoint();
        }
    }

    private static int cost(byte[] frame) {
        return Math.max(frame.length, FRAME_COST_MIN);
    }

    /// Writes records of a 32-bit length and the frame.
    private void writeFrames() {
        DataOutputStream output =
                new DataOutputStream(new BufferedOutputStream(Channels.newOutputStream(toQemu), STREAM_BUFFER_BYTES));
        try {
            while (true) {
                byte[] frame = released.take();
                capacity.release(cost(frame));
                if (host.mayEmit()) {
                    output.writeInt(frame.length);
                    output.write(frame);
                }
                if (released.isEmpty()) {
                    output.flush();
                }
            }
        } catch (IOException | InterruptedException e) {
            LOG.debug("stopped injecting the frames of netdev {}: {}", backend, e.toString());
        }
    }

    /// Makes later frames wait for [#release].
    void hold() {
        lock.lock();
        try {
            holding = true;
        } finally {
            lock.unlock();
        }
    }

    /// Sends the frames that have been read so far. A frame that is still in the socket waits for the next call.
    void release() {
        lock.lock();
        try {
            released.addAll(held);
            held.clear();
        } finally {
            lock.unlock();
        }
    }

    /// Sends the held frames, and later ones without delay.
    void passThrough() {
        lock.lock();
        try {
            release();
            holding = false;
        } finally {
            lock.unlock();
        }
    }

    /// Ends both threads without sending the held frames.
    @Override
    public void close() {
        writer.interrupt();
        try (toQemu) {
            fromQemu.close();
        } catch (IOException e) {
            LOG.debug("cannot close the sockets of netdev {}", backend, e);
        }
    }
}
