package dev.lockstep.nbd.server;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import dev.lockstep.unix.LoopThreads;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests a [replicated][Exports#isReplicated] server with one event loop.
class LeaderLoopTest {
    private static final int SLOT_BYTES = 512 << 10;
    private static final int SLOTS = 16;

    private final Disk disk = new Disk();
    private final Export replica = new Export("replica", disk);
    private final Export volume = new Export("volume", disk);
    private final Export other = new Export("other", new Disk());
    private final Random random = Seeds.scrambled(Seeds.next("LeaderLoopTest"));
    private final List<RemoteDevice> clients = new ArrayList<>();
    private boolean tls;

    @SuppressWarnings("NullAway.Init")
    private NbdServer server;

    /// Caches writes only on a dedicated thread. Writes and flushes wait for `turn`.
    private static final class Disk extends FilterDevice {
        final Semaphore turn = new Semaphore(1);
        final AtomicInteger onLoopThreads = new AtomicInteger();
        volatile boolean dedicated;
        volatile boolean full;
        volatile boolean failsSyncs;

        Disk() {
            super(new MemoryDevice((long) SLOTS * SLOT_BYTES));
        }

        /// Declines the last slot, like a write that needs a read first.
        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            boolean caches = WriteBatch.isCurrent() && offset < size() - SLOT_BYTES;
            if (caches) {
                write(offset, source, WriteFlag.NONE);
            }
            return caches;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            awaitTurn();
            child.write(offset, source, WriteFlag.NONE);
            if (flags.contains(WriteFlag.FUA)) {
                flush();
            }
        }

        @Override
        public void flush() throws BlockException {
            boolean fails = failsSyncs;
            awaitTurn();
            if (fails) {
                throw new BlockException(BlockException.Kind.IO, "the sync has failed");
            }
        }

        private void awaitTurn() throws BlockException {
            onLoopThreads.addAndGet(LoopThreads.isCurrent() ? 1 : 0);
            dedicated = WriteBatch.isCurrent();
            turn.acquireUninterruptibly();
            turn.release();
            if (full) {
                throw new BlockException(BlockException.Kind.NO_SPACE, "the disk is full");
            }
        }
    }

    private void start() throws IOException {
        Exports exports = new Exports() {
            @Override
            public Answer resolve(String name) {
                return Exports.of(replica, volume, other).resolve(name);
            }

            @Override
            public List<Export> list() {
                return List.of();
            }

            @Override
            public boolean isReplicated() {
                return true;
            }

            @Override
            public boolean isReplica(Export export) {
                return export.equals(replica);
            }
        };
        server = NbdServer.start(
                exports,
                ServerOptions.DEFAULT
                        .withEventLoops(1)
                        .withSpin(ServerOptions.SPIN_ALONE)
                        .withTls(tls ? ServerTls.required(key(Endpoint.SERVER)) : null));
        server.listen(Address.loopback());
    }

    private static TlsCredentials key(Endpoint endpoint) {
        return TlsCredentials.pskKey(new byte[32], endpoint);
    }

    private RemoteDevice connect(Export export) throws BlockException {
        RemoteOptions options = RemoteOptions.of(new NbdUri(server.addresses().getFirst(), export.name()));
        clients.add(RemoteDevice.open(tls ? options.withTls(ClientTls.required(key(Endpoint.CLIENT))) : options));
        return clients.getLast();
    }

    @AfterEach
    void close() {
        disk.turn.release();
        clients.forEach(RemoteDevice::close);
        server.closeNow();
    }

    @Test
    void lone_writes_and_flushes_run_on_loop_threads_and_report_their_errors() throws Throwable {
        start();
        for (Export export : List.of(replica, volume)) {
            RemoteDevice client = connect(export);
            for (Executable request : List.<Executable>of(
                    client::flush,
                    () -> client.write(0, ByteBuffer.allocate(512), WriteFlag.NONE),
                    () -> client.write(0, ByteBuffer.allocate(512), WriteFlag.DURABLE))) {
                disk.full = true;
                assertEquals(
                        BlockException.Kind.NO_SPACE,
                        assertThrows(BlockException.class, request).kind());
                disk.full = false;
                disk.onLoopThreads.set(0);
                request.execute();
                assertTrue(disk.onLoopThreads.get() > 0);
                assertEquals(export.equals(replica), disk.dedicated);
            }
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void no_request_is_lost_while_the_lead_changes(boolean encrypts) throws Exception {
        tls = encrypts;
        start();
        List<RemoteDevice> both = List.of(connect(replica), connect(volume));
        for (int round = 0; round < Rounds.of(30); round++) {
            writeAndCompare(both);
        }
        assertEquals(List.of(), server.complaints());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_hung_disk_delays_neither_other_clients_nor_hanging_up(boolean encrypts) throws Exception {
        tls = encrypts;
        start();
        RemoteDevice stuck = connect(replica);
        disk.turn.acquire();
        Pending write = stuck.startWrite(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        await().until(disk.turn::hasQueuedThreads);

        stuck.read(SLOT_BYTES, ByteBuffer.allocate(512));
        writeAndCompare(List.of(connect(other)));
        server.closeConnections(other);
        server.hangUp();

        assertThrows(BlockException.class, write::await);
        disk.turn.release();
        await().until(() -> server.connections().isEmpty());
    }

    /// The first write is a job, and the others form batches.
    @Test
    void a_write_that_waits_delays_no_other_write_of_its_connection() throws Exception {
        start();
        RemoteDevice client = connect(volume);
        disk.turn.acquire();
        List<Pending> writes = new ArrayList<>(List.of(client.startWrite(0, ByteBuffer.allocate(512), WriteFlag.NONE)));
        await().until(disk.turn::hasQueuedThreads);
        for (long slot = 1; slot < SLOTS; slot++) {
            writes.add(client.startWrite(slot * SLOT_BYTES, ByteBuffer.allocate(512), WriteFlag.NONE));
        }

        await().until(() -> disk.turn.getQueueLength() == SLOTS);

        disk.turn.release();
        for (Pending write : writes) {
            write.await();
        }
    }

    @Test
    void a_hung_job_delays_neither_timers_for_long_nor_the_shutdown() throws Exception {
        start();
        Transport transport = new Transport(ServerOptions.DEFAULT.withEventLoops(1), true);
        LeaderLoop loop = (LeaderLoop) transport.loops().next();
        disk.turn.acquire();
        assertTrue(loop.submit(() -> loop.offer(disk.turn::acquireUninterruptibly, () -> {}))
                .get());
        await().until(disk.turn::hasQueuedThreads);
        Thread leader =
                loop.schedule(Thread::currentThread, 10, TimeUnit.MILLISECONDS).get();

        transport.shutDown();

        leader.join();
        assertTrue(loop.isTerminated());
    }

    @Test
    void requests_behind_a_hung_flush_take_few_threads_and_need_a_later_sync() throws Exception {
        start();
        RemoteDevice client = connect(replica);
        disk.turn.acquire();
        Pending first = client.startFlush();
        await().until(disk.turn::hasQueuedThreads);
        disk.failsSyncs = true;
        List<Pending> later = new ArrayList<>();
        for (long slot = 0; slot < SLOTS; slot++) {
            later.add(client.startWrite(slot * SLOT_BYTES, ByteBuffer.allocate(512), WriteFlag.DURABLE));
            later.add(client.startFlush());
        }
        // Requests are decoded in order.
        client.read(0, ByteBuffer.allocate(512));
        assertTrue(disk.onLoopThreads.get() <= 8);

        disk.turn.release();

        first.await();
        later.forEach(request -> assertThrows(BlockException.class, request::await));
    }

    @Test
    void requests_beyond_the_limits_get_virtual_threads() throws Exception {
        start();
        disk.turn.acquire();
        List<Pending> flushes = new ArrayList<>();
        for (int connections = 1; connections <= 130; connections++) {
            flushes.add(connect(replica).startFlush());
            await().pollInterval(Duration.ofMillis(2)).until(() -> disk.turn.getQueueLength() == flushes.size());
            assertEquals(Math.min(128, connections), disk.onLoopThreads.get());
        }
        writeAndCompare(List.of(connect(other)));
        flushes.add(connect(volume).startWrite(0, ByteBuffer.allocate(512), WriteFlag.NONE));
        await().until(() -> disk.turn.getQueueLength() == flushes.size());

        disk.turn.release();

        for (Pending flush : flushes) {
            flush.await();
        }
        clients.getFirst().flush();
        assertEquals(129, disk.onLoopThreads.get());
    }

    /// Sends a queue of writes and flushes on connections to one disk, and reads each write back.
    private void writeAndCompare(List<RemoteDevice> connections) throws BlockException {
        List<ByteBuffer> written = new ArrayList<>();
        List<Pending> requests = new ArrayList<>();
        for (long slot = 0; slot < SLOTS; slot++) {
            RemoteDevice client = connections.get(random.nextInt(connections.size()));
            byte[] bytes = new byte[1 + random.nextInt(random.nextInt(16) == 0 ? SLOT_BYTES : 4096)];
            random.nextBytes(bytes);
            written.add(ByteBuffer.wrap(bytes));
            requests.add(client.startWrite(
                    slot * SLOT_BYTES, written.getLast(), random.nextInt(4) == 0 ? WriteFlag.DURABLE : WriteFlag.NONE));
            if (random.nextInt(4) == 0) {
                requests.add(client.startFlush());
            }
        }
        for (Pending request : requests) {
            request.await();
        }
        for (int slot = 0; slot < SLOTS; slot++) {
            ByteBuffer read = ByteBuffer.allocate(written.get(slot).remaining());
            connections.getFirst().read((long) slot * SLOT_BYTES, read);
            assertEquals(written.get(slot), read.flip());
        }
    }
}
