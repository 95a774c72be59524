package dev.lockstep.nbd.server;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests calls of the fast path that hang. Each uses its buffer or its pipe only afterwards, as the kernel does.
class HungCallsTest {
    private static final int SLOT_BYTES = 1 << 20;
    private static final int SLOTS = 4;

    private final Random random = new Random(Seeds.get());
    private final List<RemoteDevice> clients = new ArrayList<>();
    private final Disk disk = new Disk();
    private final Export hung = new Export("hung", disk);
    private final Export other = new Export("other", new MemoryDevice(SLOT_BYTES));
    private boolean tls;
    private NbdServer server;

    HungCallsTest() throws BlockException {}

    /// A disk on which one kind of call hangs in the second slot.
    private static final class Disk extends FilterDevice {
        final Semaphore thaw = new Semaphore(0);
        volatile String hangs = "";
        volatile boolean hasSourceChanged;
        private boolean isLoading;

        Disk() throws BlockException {
            super(FileDevice.inMemory("hung", (long) SLOTS * SLOT_BYTES));
        }

        private void pass(String call, long offset) {
            if (hangs.startsWith(call) && offset / SLOT_BYTES == 1) {
                thaw.acquireUninterruptibly();
                thaw.release();
            }
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            if (hangs.equals("read again") && offset == SLOT_BYTES && !isLoading) {
                isLoading = true;
                PageCache.recordMiss();
                return false;
            }
            pass("read", offset);
            return child.readNow(offset, target);
        }

        @Override
        public boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
            pass("splice", offset);
            return child.spliceReadNow(offset, length, pipe);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            int before = source.hashCode();
            pass("write", offset);
            hasSourceChanged |= source.hashCode() != before;
            boolean isWritten = child.writeNow(offset, source);
            pass("return", offset);
            return isWritten;
        }

        @Override
        public int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
            pass("store", offset);
            return hangs.equals("store nothing") && offset / SLOT_BYTES == 1 ? 0 : child.storeNow(offset, length, pipe);
        }

        @Override
        public void close() throws BlockException {
            child.close();
        }
    }

    private RemoteDevice start(boolean encrypts) throws IOException {
        tls = encrypts;
        server = NbdServer.start(
                Exports.of(hung, other),
                ServerOptions.DEFAULT
                        .withSpin(ServerOptions.SPIN_ALONE)
                        .withTls(tls ? ServerTls.required(key(Endpoint.SERVER)) : null));
        server.listen(Address.loopback());
        return connect(hung);
    }

    private static TlsCredentials key(Endpoint endpoint) {
        return TlsCredentials.pskKey(new byte[32], endpoint);
    }

    private RemoteDevice connect(Export export) throws BlockException {
        RemoteOptions options = RemoteOptions.of(server.uri(export));
        clients.add(RemoteDevice.open(tls ? options.withTls(ClientTls.required(key(Endpoint.CLIENT))) : options));
        return clients.getLast();
    }

    @AfterEach
    void close() throws BlockException {
        disk.thaw.release();
        clients.forEach(RemoteDevice::close);
        server.closeNow();
        disk.close();
    }

    @Slow
    @ParameterizedTest
    @CsvSource({
        "write,4096,false",
        "write,4096,true",
        "write,1048576,true",
        "store,1048576,false",
        "store,262144,false",
        "store nothing,1048576,false"
    })
    void a_hung_write_delays_no_other_request_and_keeps_its_data(String call, int bytes, boolean encrypts)
            throws Exception {
        RemoteDevice client = start(encrypts);
        disk.hangs = call;
        List<ByteBuffer> written = new ArrayList<>();
        List<Pending> writes = new ArrayList<>();
        for (long slot = 0; slot < SLOTS; slot++) {
            written.add(noise(bytes));
            writes.add(client.startWrite(slot * SLOT_BYTES, written.getLast().duplicate(), WriteFlag.NONE));
        }
        Pending late = writes.remove(1);
        for (Pending write : writes) {
            write.await();
        }
        checkOtherExport();
        assertEquals(1, disk.thaw.getQueueLength());
        assertEquals(ByteBuffer.allocate(512), read(client, SLOT_BYTES + bytes - 512L, 512), "repeated too early");

        disk.thaw.release();
        late.await();
        assertFalse(disk.hasSourceChanged);
        for (int slot = 0; slot < SLOTS; slot++) {
            assertEquals(written.get(slot), read(client, (long) slot * SLOT_BYTES, bytes));
        }
    }

    @Slow
    @ParameterizedTest
    @CsvSource({
        "read,4096,false",
        "read,4096,true",
        "read again,4096,false",
        "read,1048576,false",
        "splice,1048576,false"
    })
    void a_hung_read_is_repeated_and_holds_one_thread(String call, int bytes, boolean encrypts) throws Exception {
        RemoteDevice client = start(encrypts);
        ByteBuffer data = noise(bytes);
        client.write(SLOT_BYTES, data.duplicate(), WriteFlag.NONE);
        disk.hangs = call;
        assertEquals(data, read(client, SLOT_BYTES, bytes));
        assertEquals(data, read(connect(hung), SLOT_BYTES, bytes));
        assertEquals(1, disk.thaw.getQueueLength());
        disk.thaw.release();
        checkOtherExport();
        assertEquals(data, read(client, SLOT_BYTES, bytes));
    }

    @Test
    void a_connection_ends_only_after_its_hung_write() throws Exception {
        RemoteDevice client = start(false);
        disk.hangs = "write";
        Pending write = client.startWrite(SLOT_BYTES, noise(4096), WriteFlag.NONE);
        await().until(disk.thaw::hasQueuedThreads);
        server.hangUp(hung);
        assertThrows(BlockException.class, write::await);
        checkOtherExport();
        assertTrue(server.exportsInUse().contains(hung));
        disk.thaw.release();
        await().until(() -> !server.exportsInUse().contains(hung));
        assertFalse(disk.hasSourceChanged);
    }

    @Test
    void a_late_write_that_has_succeeded_is_not_repeated_over_a_newer_one() throws Exception {
        RemoteDevice client = start(false);
        disk.hangs = "return";
        Pending write = client.startWrite(SLOT_BYTES, noise(4096), WriteFlag.NONE);
        await().until(disk.thaw::hasQueuedThreads);
        ByteBuffer newer = noise(4096);
        connect(hung).write(SLOT_BYTES, newer.duplicate(), WriteFlag.DURABLE);
        disk.thaw.release();
        write.await();
        assertEquals(newer, read(client, SLOT_BYTES, 4096));
    }

    private void checkOtherExport() throws BlockException {
        RemoteDevice client = connect(other);
        ByteBuffer data = noise(64 << 10);
        client.write(0, data.duplicate(), WriteFlag.NONE);
        assertEquals(data, read(client, 0, data.limit()));
    }

    private ByteBuffer noise(int length) {
        byte[] bytes = new byte[length];
        random.nextBytes(bytes);
        return ByteBuffer.wrap(bytes);
    }

    private static ByteBuffer read(RemoteDevice client, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        client.read(offset, bytes);
        return bytes.flip();
    }
}
