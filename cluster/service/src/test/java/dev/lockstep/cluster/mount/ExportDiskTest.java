package dev.lockstep.cluster.mount;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@SuppressWarnings("NullAway.Init")
class ExportDiskTest {
    private static final int SIZE = 4 << 20;
    private static final int WRITERS = 4;

    private final Random random = new Random(Seeds.get());
    private final SimulatedDrive drive = new SimulatedDrive("drive");
    private final SimulatedFile image = drive.sparseFile(SIZE);
    private final byte[] expected = new byte[SIZE];
    private final AtomicInteger growths = new AtomicInteger();

    @TempDir
    Path directory;

    private NbdUri uri;
    private NbdServer server;
    private ExportDisk disk;

    @BeforeEach
    void connect() throws Exception {
        uri = new NbdUri(new Address.Unix(directory.resolve("s")), "disk");
        serve(image);
        disk = create();
        disk.start(uri);
    }

    @AfterEach
    void close() {
        disk.close();
        server.closeNow();
    }

    private ExportDisk create() throws IOException {
        return new ExportDisk("disk", uri, directory.resolve("log"), () -> {}, growths::incrementAndGet);
    }

    private void serve(SimulatedFile file) throws IOException {
        export(file.open());
    }

    private void export(BlockDevice device) throws IOException {
        server = NbdServer.start(Exports.of(new Export("disk", device)));
        Address _ = server.listen(uri.address());
    }

    private void cutPower() {
        server.hangUp();
        drive.cutPower(random);
        server.closeNow();
    }

    /// Sends random requests to a range.
    private void change(Random own, int from, int to, int count) throws BlockException {
        for (int done = 0; done < count; done++) {
            int offset = own.nextInt(from, to) & -512;
            byte[] data = new byte[Math.min(to - offset, 512 * own.nextInt(1, 256))];
            int kind = own.nextInt(50);
            if (kind < 3) {
                disk.discard(offset, data.length);
            } else {
                Arrays.fill(data, (byte) own.nextInt());
                disk.write(offset, ByteBuffer.wrap(data), kind < 6 ? WriteFlag.DURABLE : WriteFlag.NONE);
            }
            System.arraycopy(data, 0, expected, offset, data.length);
            if (kind == 6) {
                disk.flush();
            }
        }
    }

    private void assertDurable() throws BlockException {
        disk.flush();
        cutPower();
        assertArrayEquals(expected, image.peek(0, SIZE));
        assertNull(disk.failure());
    }

    /// The writes fill the log several times.
    @Test
    @Slow
    void power_cuts_of_the_server_lose_no_write() throws Exception {
        try (ExecutorService threads = Executors.newFixedThreadPool(WRITERS)) {
            for (int round = 0; round < 6; round++) {
                List<Future<?>> writers = new ArrayList<>();
                for (int from = 0; from < SIZE; from += SIZE / WRITERS) {
                    Random own = new Random(random.nextLong());
                    int start = from;
                    writers.add(threads.submit(() -> {
                        change(own, start, start + SIZE / WRITERS, 50);
                        return null;
                    }));
                }
                // The other writers are at any point.
                writers.getFirst().get();
                cutPower();
                serve(image);
                for (Future<?> writer : writers) {
                    writer.get();
                }
            }
        }
        assertDurable();
    }

    @Test
    void the_next_process_restores_the_unflushed_writes() throws Exception {
        change(random, 0, SIZE, 30);
        disk.fail("its process has crashed");
        cutPower();
        serve(image);
        disk = create();
        disk.inherit(SIZE);
        disk.connect();
        assertDurable();
    }

    /// The removal of a device flushes it, also after a mount that has failed.
    @Test
    @Timeout(60)
    void a_disk_that_has_never_connected_is_flushed_without_its_server() throws Exception {
        server.closeNow();
        try (ExportDisk unused = new ExportDisk("unused", uri, directory.resolve("other"), () -> {}, () -> {})) {
            unused.flush();
            assertNull(unused.failure());
        }
    }

    private void assertRejected(SimulatedFile other) throws IOException {
        byte[] before = other.peek(0, (int) other.size());
        server.closeNow();
        serve(other);
        assertThrows(BlockException.class, () -> write(1 << 19, "next"));
        assertEquals(ExportDisk.CHANGED, disk.failure());
        assertArrayEquals(before, other.peek(0, before.length));
    }

    private void write(int offset, String text) throws BlockException {
        disk.write(offset, ByteBuffer.wrap(text.getBytes(UTF_8)), WriteFlag.NONE);
    }

    @Test
    void a_disk_that_lacks_the_last_flushed_write_receives_nothing() throws Exception {
        change(random, 0, SIZE, 60);
        disk.flush();
        SimulatedFile older = image.copy();
        write(1 << 20, "flushed");
        disk.flush();
        write(2 << 20, "unflushed");
        assertRejected(older);
    }

    @Test
    void a_disk_whose_superblock_another_host_has_changed_receives_nothing() throws Exception {
        change(random, 1 << 20, SIZE, 300);
        disk.flush();
        image.rot(1024, ByteBuffer.wrap(new byte[] {1}));
        assertRejected(image);
    }

    /// That is all that ext4 has written when it is mounted and idle.
    @Test
    void another_disk_receives_nothing_after_a_write_to_the_superblock() throws Exception {
        disk.write(0, ByteBuffer.wrap("superblock".getBytes(UTF_8)), WriteFlag.DURABLE);
        assertRejected(drive.sparseFile(SIZE));
    }

    @Test
    void writes_that_a_flush_without_space_has_dropped_are_sent_again() throws Exception {
        AtomicBoolean isFull = new AtomicBoolean();
        server.closeNow();
        export(new FilterDevice(image.open()) {
            @Override
            public void flush() throws BlockException {
                if (isFull.getAndSet(false)) {
                    child.zero(1 << 20, 512, WriteFlag.NONE);
                    throw new BlockException(BlockException.Kind.NO_SPACE, "the pool is full");
                }
                super.flush();
            }
        });
        write(1 << 20, "cached");
        isFull.set(true);
        disk.flush();
        assertEquals("cached", new String(image.peek(1 << 20, 6), UTF_8));
    }

    /// Linux reports a failed write-back to only one of the syncs of a file.
    @Test
    @Slow
    @Timeout(60)
    void a_flush_does_not_cover_writes_that_a_concurrent_sync_has_dropped() throws Exception {
        Semaphore dropped = new Semaphore(0);
        Semaphore flushed = new Semaphore(0);
        AtomicBoolean isFailing = new AtomicBoolean(true);
        server.closeNow();
        export(new FilterDevice(image.open()) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                if (flags.contains(WriteFlag.FUA) && isFailing.getAndSet(false)) {
                    child.zero(1 << 20, 512, WriteFlag.NONE);
                    dropped.release();
                    // A flush that is sent meanwhile overtakes this reply.
                    boolean _ = assertDoesNotThrow(() -> flushed.tryAcquire(2, TimeUnit.SECONDS));
                    throw new BlockException(BlockException.Kind.IO, "the write-back has failed");
                }
                super.write(offset, source, flags);
            }
        });
        write(1 << 20, "cached");
        try (ExecutorService threads = Executors.newSingleThreadExecutor()) {
            Future<?> durable = threads.submit(() -> {
                disk.write(2 << 20, ByteBuffer.allocate(512), WriteFlag.DURABLE);
                return null;
            });
            dropped.acquire();
            disk.flush();
            String afterFlush = new String(image.peek(1 << 20, 6), UTF_8);
            flushed.release();
            assertEquals("cached", afterFlush);
            durable.get();
        }
        assertNull(disk.failure());
    }

    @Test
    void a_smaller_disk_receives_nothing() throws Exception {
        assertRejected(drive.sparseFile(SIZE / 2));
    }

    @Test
    @Slow
    void an_idle_disk_follows_its_export() throws Exception {
        image.grow(2L * SIZE);
        await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> assertEquals(2L * SIZE, disk.size()));
        assertEquals(1, growths.get());
    }
}
