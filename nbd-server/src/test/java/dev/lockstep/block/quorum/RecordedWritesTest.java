package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.Uninterruptible;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.vote.ChildSource;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the writes that a server executes as records, on a quorum of two local disks and an export.
class RecordedWritesTest {
    private static final int BLOCK = 4096;
    private static final int BLOCKS = 256;
    private static final int REMOTE = 2;

    private final Random random = new Random(Seeds.get());
    private final CountDownLatch thawed = new CountDownLatch(1);
    private final List<Disk> disks = List.of(new Disk(), new Disk(), new Disk());
    private final Export other = new Export("other", new MemoryDevice(BLOCK));
    private final Deque<AutoCloseable> opened = new ArrayDeque<>();
    private NbdServer server;
    private QuorumDevice quorum;
    private Export served;

    /// Makes the [#relay] pass on only the first byte of the next reply, until `thawed`.
    private volatile boolean cutsReply;

    private final CountDownLatch replyCut = new CountDownLatch(1);

    private final class Disk extends FilterDevice {
        final AtomicInteger blockingWrites = new AtomicInteger();
        final AtomicInteger hungWrites = new AtomicInteger();
        volatile boolean hangs;
        volatile boolean fails;
        volatile boolean hasSourceChanged;

        Disk() {
            super(new MemoryDevice(BLOCKS * BLOCK));
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            blockingWrites.incrementAndGet();
            boolean _ = writeNow(offset, source);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            if (fails) {
                throw new BlockException(BlockException.Kind.IO, "the drive has failed");
            }
            if (cutsReply && equals(disks.getFirst())) {
                // The loop then finds the first byte directly after this write.
                boolean _ = Uninterruptible.await(() -> replyCut.await(1, TimeUnit.MINUTES));
            }
            if (hangs) {
                int before = source.hashCode();
                hungWrites.incrementAndGet();
                boolean _ = Uninterruptible.await(() -> thawed.await(1, TimeUnit.HOURS));
                hasSourceChanged |= source.hashCode() != before;
                hungWrites.decrementAndGet();
            }
            child.write(offset, source, WriteFlag.NONE);
            return true;
        }
    }

    private RemoteDevice start(BlockDevice first, int slots) throws IOException {
        Export far = new Export("far", disks.get(REMOTE));
        NbdUri relayed =
                NbdUri.parse("nbd://127.0.0.1:%d/far".formatted(relay(serve(far).uri(far))));
        RemoteDevice remote = keep(RemoteDevice.open(RemoteOptions.of(relayed).withMaxInFlight(slots)));
        List<BlockDevice> devices = List.of(first, disks.get(1), remote);
        List<ChildSource> children = new ArrayList<>();
        devices.forEach(it -> children.add(new OwnedChild(new QuorumChild("c" + children.size(), new Gate(it)))));
        var settings = new QuorumSettings(
                QuorumOptions.voting(2),
                true,
                false,
                Duration.ofSeconds(1),
                false,
                null,
                null,
                new HostStates(List.of()));
        quorum = keep(new QuorumDevice("q", settings, children, _ -> {}, site -> site));
        served = new Export("quorum", quorum);
        server = serve(served, other);
        return connect(served);
    }

    /// Forwards one connection to a server, and returns the port for it.
    private int relay(NbdUri target) throws IOException {
        ServerSocket listener = keep(new ServerSocket(0, 1, InetAddress.getLoopbackAddress()));
        int port = URI.create(target.toString()).getPort();
        Socket far = keep(new Socket(InetAddress.getLoopbackAddress(), port));
        far.setTcpNoDelay(true);
        Thread.startVirtualThread(new FutureTask<>(() -> {
            try (Socket near = listener.accept()) {
                near.setTcpNoDelay(true);
                Thread.startVirtualThread(
                        new FutureTask<>(() -> near.getInputStream().transferTo(far.getOutputStream())));
                forwardReplies(far.getInputStream(), near.getOutputStream());
                return null;
            }
        }));
        return listener.getLocalPort();
    }

    private void forwardReplies(InputStream from, OutputStream to) throws IOException, InterruptedException {
        byte[] bytes = new byte[1 << 16];
        for (int count = from.read(bytes); count > 0; count = from.read(bytes)) {
            int sent = cutsReply ? 1 : 0;
            if (sent > 0) {
                to.write(bytes[0]);
                replyCut.countDown();
                thawed.await();
            }
            to.write(bytes, sent, count - sent);
        }
    }

    private NbdServer serve(Export... exports) throws IOException {
        NbdServer started = NbdServer.start(Exports.of(exports));
        opened.push(started::closeNow);
        started.listen(Address.loopback());
        return started;
    }

    private RemoteDevice connect(Export export) throws BlockException {
        return keep(RemoteDevice.open(RemoteOptions.of(server.uri(export))));
    }

    private <T extends AutoCloseable> T keep(T resource) {
        opened.push(resource);
        return resource;
    }

    @AfterEach
    void close() throws Exception {
        thawed.countDown();
        for (AutoCloseable resource : opened) {
            resource.close();
        }
    }

    private byte[] block() {
        byte[] bytes = new byte[BLOCK];
        random.nextBytes(bytes);
        return bytes;
    }

    /// Starts writes to consecutive blocks.
    private static List<Pending> startWrites(RemoteDevice client, byte[] content) {
        List<Pending> writes = new ArrayList<>();
        for (int at = 0; at < content.length; at += BLOCK) {
            writes.add(client.startWrite(at, ByteBuffer.wrap(content, at, BLOCK), WriteFlag.NONE));
        }
        return writes;
    }

    private static void awaitAll(List<Pending> requests) throws BlockException {
        for (Pending request : requests) {
            request.await();
        }
    }

    private byte[] content(int blocks) {
        byte[] bytes = new byte[blocks * BLOCK];
        random.nextBytes(bytes);
        return bytes;
    }

    /// A busy machine can make the server take a write for late, so this allows several attempts.
    @Test
    void concurrent_writes_to_healthy_children_need_no_thread() throws IOException {
        RemoteDevice client = start(disks.getFirst(), 64);

        await().until(() -> {
            disks.forEach(it -> it.blockingWrites.set(0));
            byte[] content = content(32);
            awaitAll(startWrites(client, content));
            for (Disk disk : disks) {
                assertArrayEquals(content, DiskModel.read(disk, 0, content.length));
            }
            return disks.stream().allMatch(it -> it.blockingWrites.get() == 0);
        });
    }

    /// With few slots, most writes to the export have to wait for one.
    @ParameterizedTest
    @ValueSource(ints = {2, 64})
    void overlapping_writes_of_two_clients_leave_the_children_equal(int slots, @TempDir Path directory)
            throws IOException {
        FileDevice direct = keep(
                FileDevice.create(FileOptions.of(directory.resolve("a.raw")).with(CacheMode.NONE), BLOCKS * BLOCK));
        direct.write(0, CopyBuffers.allocate(BLOCKS * BLOCK), WriteFlag.NONE);
        List<RemoteDevice> clients = List.of(start(direct, slots), connect(served));
        List<Pending> writes = new ArrayList<>();

        for (int count = 0; count < 400; count++) {
            long offset = (long) random.nextInt(64) * BLOCK + (random.nextInt(8) == 0 ? 512 : 0);
            writes.add(clients.get(count % 2).startWrite(offset, ByteBuffer.wrap(block()), WriteFlag.NONE));
        }
        awaitAll(writes);

        byte[] expected = DiskModel.read(new Gate(direct), 0, BLOCKS * BLOCK);
        assertArrayEquals(expected, DiskModel.read(disks.get(1), 0, expected.length));
        assertArrayEquals(expected, DiskModel.read(disks.get(REMOTE), 0, expected.length));
        assertTrue(quorum.status().stream().allMatch(it -> it.state() == ChildStatus.State.IN_SYNC));
    }

    @ParameterizedTest
    @ValueSource(ints = {0, REMOTE})
    void a_child_that_fails_has_missed_the_writes_that_the_others_complete(int failing) throws IOException {
        RemoteDevice client = start(disks.getFirst(), 64);
        disks.get(failing).fails = true;
        byte[] content = content(16);

        awaitAll(startWrites(client, content));

        assertArrayEquals(content, DiskModel.read(client, 0, content.length));
        assertFalse(quorum.status().get(failing).state() == ChildStatus.State.IN_SYNC);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(ints = {0, 1, REMOTE})
    void a_child_that_hangs_times_out_and_keeps_its_buffer(int hanging) throws IOException {
        RemoteDevice client = start(disks.getFirst(), 64);
        Disk hung = disks.get(hanging);
        hung.hangs = true;
        byte[] content = content(16);

        List<Pending> writes = startWrites(client, content);
        await().until(() -> hung.hungWrites.get() > 0);
        connect(other).write(0, ByteBuffer.wrap(block()), WriteFlag.NONE);
        awaitAll(writes);
        content = content(16);
        awaitAll(startWrites(client, content));

        assertEquals(ChildStatus.State.OFFLINE, quorum.status().get(hanging).state());
        thawed.countDown();
        await().until(() -> hung.hungWrites.get() == 0);
        assertFalse(hung.hasSourceChanged);
        assertArrayEquals(content, DiskModel.read(client, 0, content.length));
    }

    @Slow
    @Test
    void a_peer_that_stops_within_a_reply_times_out() throws IOException {
        RemoteDevice client = start(disks.getFirst(), 64);
        // The first ticks are slow, so the loop starts no records for a while.
        await().until(() -> {
            int before = disks.getFirst().blockingWrites.get();
            for (int count = 0; count < 100; count++) {
                client.write(0, ByteBuffer.wrap(block()), WriteFlag.NONE);
            }
            return disks.getFirst().blockingWrites.get() == before;
        });
        cutsReply = true;
        byte[] content = block();

        client.write(0, ByteBuffer.wrap(content), WriteFlag.NONE);

        assertEquals(ChildStatus.State.OFFLINE, quorum.status().get(REMOTE).state());
        assertArrayEquals(content, DiskModel.read(client, 0, BLOCK));
    }

    @Test
    void the_writes_of_a_client_that_has_left_release_their_ranges() throws IOException {
        RemoteDevice client = start(disks.getFirst(), 64);
        Disk slow = disks.get(REMOTE);
        slow.hangs = true;
        List<Pending> _ = startWrites(client, content(8));
        await().until(() -> slow.hungWrites.get() > 0);

        client.abort(new BlockException(BlockException.Kind.GONE, "the client has crashed"));
        thawed.countDown();

        byte[] content = content(8);
        awaitAll(startWrites(connect(served), content));
        await().until(() -> served.root().inFlight() == 0);
        assertArrayEquals(
                DiskModel.read(disks.getFirst(), 0, content.length), DiskModel.read(disks.get(1), 0, content.length));
    }
}
