package dev.lockstep.colo.vm.qemu;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The test plays QEMU's two filters. `VmNetworkIT` uses the real ones.
class OutputBufferTest implements GuestNetwork.Host {
    private static final int VNET_HEADER_BYTES = 12;

    private final AtomicInteger checkpointRequests = new AtomicInteger();

    /// The number of frames for which [#mayEmit] will return false.
    private final AtomicInteger framesToDrop = new AtomicInteger();

    private SocketChannel capture;
    private DataInputStream inject;
    private OutputBuffer buffer;

    @Override
    public boolean mayEmit() {
        return framesToDrop.getAndUpdate(count -> Math.max(0, count - 1)) == 0;
    }

    @Override
    public void requestCheckpoint() {
        checkpointRequests.incrementAndGet();
    }

    @BeforeEach
    void connect(@TempDir Path directory) throws IOException {
        UnixDomainSocketAddress address = UnixDomainSocketAddress.of(directory.resolve("net"));
        try (ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX)) {
            listener.bind(address);
            capture = SocketChannel.open(address);
            SocketChannel fromQemu = listener.accept();
            inject = new DataInputStream(Channels.newInputStream(SocketChannel.open(address)));
            buffer = new OutputBuffer("net0", fromQemu, listener.accept(), this);
        }
    }

    @AfterEach
    void close() throws IOException {
        buffer.close();
        capture.close();
        inject.close();
    }

    @Test
    void a_checkpoint_releases_only_the_frames_before_it() throws IOException {
        buffer.hold();
        send(frame(1, 100));
        await().until(() -> checkpointRequests.get() == 1);
        buffer.release();
        send(frame(2, 100));
        await().until(() -> checkpointRequests.get() == 2);

        assertArrayEquals(frame(1, 100), receive());
        buffer.close();
        assertEquals(-1, inject.read());
    }

    @Test
    void a_full_buffer_drops_frames_and_does_not_block_qemu() throws IOException {
        int length = 1 << 16;
        int fitting = OutputBuffer.CAPACITY_BYTES / length;
        buffer.hold();
        for (int i = 0; i < 2 * fitting; i++) {
            send(frame(1, length));
        }
        assertEquals(fitting, checkpointRequests.get());

        buffer.passThrough();
        for (int i = 0; i < fitting; i++) {
            assertEquals(length, receive().length);
        }
        send(frame(2, 100));
        // The frames that were still in the socket may have found space.
        await().untilAsserted(() -> assertArrayEquals(frame(2, 100), receive()));
    }

    @Test
    void frames_are_dropped_while_the_peer_may_have_taken_over() throws IOException {
        framesToDrop.set(1);
        send(frame(1, 100));
        send(frame(2, 100));

        assertArrayEquals(frame(2, 100), receive());
    }

    @Test
    void a_frame_that_qemu_cannot_read_back_is_dropped() throws IOException {
        send(frame(1, 100_000));
        send(frame(2, 100));

        assertArrayEquals(frame(2, 100), receive());
    }

    @Test
    void an_announcement_gets_the_header_that_the_backend_expects() throws IOException {
        byte[] rarp =
                ByteBuffer.wrap(frame(0xff, 60)).putShort(12, (short) 0x8035).array();
        send(rarp);

        assertArrayEquals(new byte[VNET_HEADER_BYTES], inject.readNBytes(inject.readInt() - rarp.length));
        assertArrayEquals(rarp, inject.readNBytes(rarp.length));
    }

    private static byte[] frame(int value, int length) {
        byte[] frame = new byte[length];
        Arrays.fill(frame, (byte) value);
        return frame;
    }

    private void send(byte[] frame) throws IOException {
        ByteBuffer record = ByteBuffer.allocate(8 + frame.length);
        Channels.newOutputStream(capture)
                .write(record.putInt(frame.length)
                        .putInt(VNET_HEADER_BYTES)
                        .put(frame)
                        .array());
    }

    private byte[] receive() throws IOException {
        return inject.readNBytes(inject.readInt());
    }
}
