package dev.lockstep.export.vhost;

import static dev.lockstep.export.vhost.TestFrontEnd.EVENT_INDEX;
import static dev.lockstep.export.vhost.TestFrontEnd.IN;
import static dev.lockstep.export.vhost.TestFrontEnd.INDIRECT;
import static dev.lockstep.export.vhost.TestFrontEnd.IOERR;
import static dev.lockstep.export.vhost.TestFrontEnd.MEMORY_BYTES;
import static dev.lockstep.export.vhost.TestFrontEnd.NEXT;
import static dev.lockstep.export.vhost.TestFrontEnd.OK;
import static dev.lockstep.export.vhost.TestFrontEnd.OUT;
import static dev.lockstep.export.vhost.TestFrontEnd.RING_SIZE;
import static dev.lockstep.export.vhost.TestFrontEnd.WRITE;
import static dev.lockstep.export.vhost.TestFrontEnd.longs;
import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.export.vhost.TestFrontEnd.Request;
import dev.lockstep.export.vhost.TestFrontEnd.Ring;
import dev.lockstep.nbd.RequestStatistics.Operation;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the back end through its socket, with a front end that controls every byte of the rings.
final class VhostUserServerTest extends VhostFixture {
    private static final int GET_ID = 8;
    private static final int DISCARD = 11;
    private static final int WRITE_ZEROES = 13;
    private static final int UNSUPP = 2;
    private static final int LOG_BYTES = MEMORY_BYTES / 4096 / 8;

    /// `MFD_CLOEXEC` and `MFD_ALLOW_SEALING`.
    private static final int MFD_SEALABLE = 3;

    private static final int F_ADD_SEALS = 1033;
    private static final int F_SEAL_SHRINK = 2;

    private Ring connect() throws IOException {
        guest.connect(socket);
        return guest.rings.getFirst();
    }

    @ParameterizedTest
    @CsvSource({"true, true", "true, false", "false, true", "false, false"})
    void reads_return_what_was_written_however_the_buffers_are_split(boolean inline, boolean eventIndex)
            throws IOException {
        disk.inline = inline;
        guest.declined |= eventIndex ? 0 : EVENT_INDEX;
        guest.connect(socket);
        Random random = Seeds.scrambled(Seeds.get());
        // The buffers pass the border between the memory regions.
        for (int bytes : List.of(512, 4096, 65536, 3 << 20, (1 << 20) + 512, 300 << 10)) {
            long offset = 512L * random.nextInt(4096);
            byte[] data = new byte[bytes];
            random.nextBytes(data);
            Request write = guest.request(OUT, offset, bytes);
            write.data().copyFrom(MemorySegment.ofArray(data));
            Ring ring = guest.rings.get(random.nextInt(2));
            ring.submitScattered(write, 1 + bytes / (1 + random.nextInt(500)));
            int _ = ring.awaitCompletion();
            assertEquals(OK, write.status());

            Request whole = guest.request(IN, offset, bytes);
            assertEquals(OK, ring.run(whole));
            assertArrayEquals(data, whole.data().toArray(JAVA_BYTE));

            Request split = guest.request(IN, offset, bytes);
            ring.submitScattered(split, 1 + bytes / (1 + random.nextInt(500)));
            int _ = ring.awaitCompletion();
            assertArrayEquals(data, split.data().toArray(JAVA_BYTE));
        }
        assertEquals(12, export.statistics().sums(Operation.READ).done());
    }

    private Request range(int type, long offset, int sectors, int flags) {
        Request request = guest.request(type, 0, 16);
        request.data().set(JAVA_LONG, 0, offset / 512);
        request.data().set(JAVA_INT, 8, sectors);
        request.data().set(JAVA_INT, 12, flags);
        return request;
    }

    @Test
    void zeroes_discards_and_the_serial_number_are_served() throws IOException {
        Ring ring = connect();
        assertEquals(DISK_BYTES, guest.capacity());
        assertEquals(DISK_BYTES, guest.capacity(0x100), "as cloud-hypervisor asks");
        assertEquals(OK, guest.write(0, 7));
        assertEquals(OK, guest.write(4096, 7));
        assertEquals(OK, ring.run(range(WRITE_ZEROES, 0, 8, 1)));
        assertEquals(List.of(0, 7), List.of(guest.read(0), guest.read(4096)));
        assertEquals(OK, ring.run(range(DISCARD, 4096, 8, 0)));
        assertEquals(4096, export.statistics().sums(Operation.UNMAP).bytes());
        Request serial = guest.request(GET_ID, 0, 20);
        assertEquals(OK, ring.run(serial));
        assertEquals("serial", serial.data().getString(0));
    }

    @Test
    void an_invalid_request_fails_and_the_queue_continues() throws IOException {
        Ring ring = connect();
        assertEquals(IOERR, ring.run(guest.request(IN, DISK_BYTES - 512, 1024)));
        assertEquals(IOERR, ring.run(guest.request(OUT, -512, 512)));
        assertEquals(IOERR, ring.run(guest.request(OUT, 0, 100)));
        assertEquals(IOERR, ring.run(range(WRITE_ZEROES, 0, -1, 0)));
        assertEquals(UNSUPP, ring.run(range(DISCARD, 0, 8, 1)));
        assertEquals(UNSUPP, ring.run(guest.request(99, 0, 0)));
        assertEquals(0, guest.read(0));
    }

    @Test
    void a_driver_that_cannot_flush_gets_durable_writes() throws IOException {
        guest.declined |= DeviceOptions.F_FLUSH;
        guest.connect(socket);
        assertEquals(OK, guest.write(0, 1));
        assertEquals(List.of(WriteFlag.DURABLE), disk.flags);
    }

    @ParameterizedTest
    @ValueSource(strings = {"head", "loop", "address", "order", "nested", "table", "header", "status", "index"})
    void a_malformed_ring_stops_its_queue_only(String fault) throws IOException {
        guest.connect(socket);
        Ring ring = guest.rings.get(1);
        long table = ring.descriptors;
        long buffer = guest.allocate(4096);
        guest.describe(table, 0, buffer, 16, NEXT, 1);
        guest.describe(table, 1, buffer + 16, 1, WRITE, 0);
        switch (fault) {
            case "loop" -> guest.describe(table, 0, buffer, 16, NEXT, 0);
            case "address" -> guest.describe(table, 1, MEMORY_BYTES - 1, 2, WRITE, 0);
            case "order" -> guest.describe(table, 1, buffer, 1, WRITE | NEXT, 0);
            case "nested" -> guest.describe(table, 0, table, 32, INDIRECT, 0);
            case "table" -> guest.describe(table, 0, buffer, 17, INDIRECT, 0);
            case "header" -> guest.describe(table, 0, buffer, 15, NEXT, 1);
            case "status" -> guest.describe(table, 0, buffer, 16, 0, 0);
            default -> {}
        }
        if (fault.equals("index")) {
            guest.memory.set(JAVA_SHORT, ring.available + 2, (short) (RING_SIZE + 1));
            ring.kick.signal();
        } else {
            ring.offer(fault.equals("head") ? RING_SIZE : 0);
        }
        assertEquals(-1, ring.awaitCompletion());
        assertEquals(OK, guest.write(0, 5));

        assertEquals(0, ring.stop());
        ring.clear();
        ring.start();
        assertEquals(OK, ring.run(guest.request(IN, 0, 512)));
    }

    @Test
    void the_disk_does_not_see_a_buffer_change_in_flight() throws IOException {
        disk.hold();
        Ring ring = connect();
        Request write = guest.request(OUT, HELD_OFFSET, 4096);
        write.data().fill((byte) 1);
        int head = ring.submit(write);
        awaitTrue(disk.release::hasQueuedThreads);
        write.data().fill((byte) 2);
        disk.release.release(2);
        assertEquals(head, ring.awaitCompletion());
        assertEquals(1, guest.read(HELD_OFFSET));
    }

    @Test
    void a_read_that_hangs_on_the_loop_is_repeated_and_does_not_delay_a_reset() throws IOException {
        connect();
        assertEquals(OK, guest.write(0, 1));
        disk.beforeReadNow = disk.release::acquireUninterruptibly;
        assertEquals(1, guest.read(0));
        assertEquals(OK, guest.write(4096, 2));
        assertEquals(2, guest.read(4096));
        assertEquals(1, disk.release.getQueueLength());

        disk.beforeReadNow = () -> {};
        guest.disconnect();
        guest.connect(socket);
        disk.beforeWriteNow = () -> {
            disk.release.release();
            awaitTrue(() -> export.root().inFlight() == 1);
        };
        assertEquals(OK, guest.write(8192, 3));
        assertEquals(3, guest.read(8192));
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"true,4096,true", "true,4096,false", "true,524288,true", "true,524288,false", "false,65536,true"})
    void a_write_or_a_read_into_guest_memory_that_hangs_on_the_loop_delays_only_itself(
            boolean writes, int bytes, boolean succeeds) throws IOException {
        Ring ring = connect();
        disk.beforeReadNow = disk.release::acquireUninterruptibly;
        disk.beforeWriteNow = disk.beforeReadNow;
        disk.inline = succeeds;
        Request late = guest.request(writes ? OUT : IN, 4096, bytes);
        late.data().fill((byte) 1);
        int head = ring.submit(late);
        awaitTrue(disk.release::hasQueuedThreads);
        assertEquals(OK, guest.write(0, 2));
        assertEquals(2, guest.read(0));
        awaitTrue(() -> export.statistics().hasPending(writes ? Operation.WRITE : Operation.READ));
        assertEquals(2, ring.usedIndex());

        disk.release.release(100);
        assertEquals(head, ring.awaitCompletion());
        assertEquals(OK, late.status());
        assertEquals(!succeeds, disk.writes.contains(4096L));
        ByteBuffer stored = ByteBuffer.allocate(bytes);
        disk.read(4096, stored);
        assertEquals(late.data().asByteBuffer(), stored.flip());
    }

    @Test
    void the_next_connection_repeats_only_the_unfinished_request() throws Exception {
        disk.hold();
        Ring ring = connect();
        Request first = guest.request(OUT, HELD_OFFSET, 4096);
        int head = ring.submit(first);
        awaitTrue(disk.release::hasQueuedThreads);
        assertEquals(OK, guest.write(0, 1));
        server.hangUp();
        disk.release.release(2);
        restartServer();
        assertEquals(1, ring.usedIndex());

        guest.connect(socket);
        assertEquals(head, ring.awaitCompletion());
        assertEquals(OK, first.status());
        assertEquals(2, ring.stop());
        assertEquals(List.of(HELD_OFFSET, 0L, HELD_OFFSET), disk.writes);
    }

    @Test
    void a_request_that_was_published_just_before_a_kill_is_not_repeated() throws IOException {
        disk.hold();
        Ring ring = connect();
        int head = ring.submit(guest.request(OUT, HELD_OFFSET, 4096));
        awaitTrue(disk.release::hasQueuedThreads);
        byte[] flagged = guest.saveInflightArea();
        disk.release.release();
        assertEquals(head, ring.awaitCompletion());

        guest.restoreInflightArea(flagged);
        guest.connect(socket);
        assertEquals(OK, guest.write(0, 1));
        assertEquals(2, ring.stop());
        assertEquals(List.of(HELD_OFFSET, 0L), disk.writes);
    }

    @ParameterizedTest
    @CsvSource({"true, true", "true, false", "false, true", "false, false"})
    void lost_writes_fail_all_requests_until_the_device_is_reset(boolean flushed, boolean killed) throws IOException {
        guest.connect(socket);
        assertEquals(OK, guest.write(0, 1));
        if (flushed) {
            assertEquals(OK, guest.flush());
        }
        if (killed) {
            guest.restoreInflightArea(guest.saveInflightArea());
            awaitTrue(() -> !server.hasClients());
        }
        lease = new TestLease(2, true);
        if (killed) {
            guest.connect(socket);
        }
        assertEquals(flushed ? OK : IOERR, guest.flush());

        // Neither a reconnect nor a later lease hides the loss.
        lease = new TestLease(3, false);
        guest.connect(socket);
        assertEquals(flushed ? OK : IOERR, guest.write(0, 2));
        assertEquals(flushed ? 2 : -1, guest.read(0));

        stopAndReset();
        assertEquals(flushed ? 2 : 1, guest.read(0));
    }

    @ParameterizedTest
    @CsvSource({"true, false", "false, false", "false, true"})
    void lost_writes_follow_a_guest_through_migrations(boolean flushed, boolean noticed) throws IOException {
        guest.connect(socket);
        assertEquals(OK, guest.write(0, 1));
        if (flushed) {
            assertEquals(OK, guest.flush());
        }
        lease = new TestLease(2, true);
        if (noticed) {
            assertEquals(IOERR, guest.flush());
        }
        for (int migration = 0; migration < 2; migration++) {
            guest.migrate();
            guest.connect(socket);
        }
        assertEquals(flushed ? 1 : -1, guest.read(0));

        stopAndReset();
        assertEquals(1, guest.read(0));
    }

    /// Stops the queues before the reset, as QEMU does: one that still runs would store its flags again.
    private void stopAndReset() throws IOException {
        guest.migrate();
        guest.reset();
        guest.connect(socket);
    }

    @Test
    void a_write_is_repeated_if_its_lease_ends_before_it_completes() throws IOException {
        disk.hold();
        Ring ring = connect();
        Request write = guest.request(OUT, HELD_OFFSET, 4096);
        int head = ring.submit(write);
        awaitTrue(disk.release::hasQueuedThreads);
        lease = new TestLease(2, true);
        disk.release.release(2);
        assertEquals(head, ring.awaitCompletion());
        assertEquals(OK, write.status());
        assertEquals(List.of(HELD_OFFSET, HELD_OFFSET), disk.writes);
    }

    /// Starts a migration, and returns the file of its dirty log.
    private Descriptor startLogging(boolean sealed) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            Descriptor file = new Descriptor(Libc.call("memfd_create", Libc.text(arena, "log"), MFD_SEALABLE));
            assertEquals(0, Libc.call("ftruncate", file.number(), LOG_BYTES));
            assertEquals(0, Libc.call("fcntl", file.number(), F_ADD_SEALS, sealed ? F_SEAL_SHRINK : 0));
            guest.set(6, longs(LOG_BYTES, 0), file);
            guest.declined = 0;
            guest.setFeatures();
            return file;
        }
    }

    @ParameterizedTest
    @CsvSource({"true, true", "false, true", "true, false"})
    void the_dirty_log_covers_the_data_the_status_and_the_used_ring(boolean inline, boolean sealed) throws IOException {
        disk.inline = inline;
        Ring ring = connect();
        try (Descriptor file = startLogging(sealed);
                SharedMemory log = SharedMemory.map(file, 0, LOG_BYTES)) {
            List<Request> reads = List.of(guest.request(IN, 0, 512 << 10), guest.request(IN, 0, 64 << 10));
            runTogether(ring, reads);
            assertEquals(2, ring.stop());
            assertEquals(0, guest.rings.get(1).stop());

            BitSet expected = new BitSet();
            for (Request read : reads) {
                expected.set((int) (read.address / 4096), (int) ((read.address + read.bytes - 1) / 4096) + 1);
                expected.set((int) (read.status / 4096));
            }
            guest.rings.forEach(each -> expected.set((int) (each.used / 4096)));
            if (!sealed) {
                IntStream.of(expected.stream().toArray()).forEach(page -> expected.set(page & -8, (page & -8) + 8));
            }
            assertEquals(expected, BitSet.valueOf(log.bytes().toArray(JAVA_BYTE)));
        }
    }

    @Test
    void a_truncated_dirty_log_stops_only_its_queues() throws IOException {
        Ring ring = connect();
        try (Descriptor file = startLogging(false)) {
            assertEquals(0, Libc.call("ftruncate", file.number(), 0));
            int _ = ring.submit(guest.request(IN, 0, 4096));
            ring.kick.signal();
            ring.awaitFault();
        }
        guest.reset();
        guest.declined = TestFrontEnd.LOG_ALL;
        guest.rings.forEach(Ring::clear);
        guest.connect(socket);
        assertEquals(OK, guest.write(0, 1));
    }

    /// Runs requests that are all in the ring when the queue starts.
    private static void runTogether(Ring ring, List<Request> requests) throws IOException {
        int _ = ring.stop();
        requests.forEach(ring::submit);
        ring.start();
        requests.forEach(_ -> ring.awaitCompletion());
        requests.forEach(request -> assertEquals(OK, request.status()));
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void concurrent_large_reads_return_the_data(boolean cached) throws IOException {
        Ring ring = connect();
        byte[] data = new byte[(2 << 20) + 512];
        Seeds.scrambled(Seeds.get()).nextBytes(data);
        Request write = guest.request(OUT, 0, data.length);
        write.data().copyFrom(MemorySegment.ofArray(data));
        assertEquals(OK, ring.run(write));
        disk.inline = cached;
        List<Request> reads = Stream.generate(() -> guest.request(IN, 0, data.length))
                .limit(4)
                .toList();
        runTogether(ring, reads);
        reads.forEach(read -> assertArrayEquals(data, read.data().toArray(JAVA_BYTE)));
    }

    @Test
    void a_write_is_copied_unless_the_disk_is_a_plain_file() throws IOException {
        disk.plainFile = false;
        Ring ring = connect();
        Request write = guest.request(OUT, 0, 64 << 10);
        write.data().fill((byte) 1);
        disk.beforeWriteNow = () -> write.data().fill((byte) 2);
        assertEquals(OK, ring.run(write));
        assertEquals(1, guest.read(0));
    }

    @Test
    void a_write_is_repeated_from_a_copy_if_a_filter_was_inserted_meanwhile() throws IOException {
        Ring ring = connect();
        disk.beforeWriteNow = () -> disk.plainFile = false;
        assertEquals(OK, ring.run(guest.request(OUT, 0, 64 << 10)));
        assertEquals(List.of(0L), disk.writes);
    }

    @Test
    void stopping_a_queue_flushes_the_acknowledged_writes() throws IOException {
        Ring ring = connect();
        assertEquals(OK, guest.write(0, 1));
        assertEquals(1, ring.stop());
        lease = new TestLease(2, true);
        ring.start();
        assertEquals(1, guest.read(0));
    }

    @Test
    void truncated_memory_does_not_end_the_server() throws IOException {
        Ring ring = connect();
        assertEquals(0, Libc.call("ftruncate", guest.memoryFile.number(), 0));
        ring.kick.signal();
        assertEquals(0, ring.stop());
        assertEquals(0, Libc.call("ftruncate", guest.memoryFile.number(), MEMORY_BYTES));
        guest.reset();
        guest.rings.forEach(Ring::clear);
        guest.connect(socket);
        assertEquals(OK, guest.write(0, 1));
    }

    @Test
    void an_idle_queue_uses_no_processor_time() throws IOException {
        guest.connect(socket);
        for (int count = 0; count < 100; count++) {
            assertEquals(0, guest.read(0));
        }
        List<Thread> threads = Thread.getAllStackTraces().keySet().stream()
                .filter(thread -> thread.getName().startsWith("vhost-queue"))
                .toList();
        assertEquals(2, threads.size());
        AtomicLong last = new AtomicLong();
        AtomicLong unchanged = new AtomicLong();
        awaitTrue(() -> {
            long nanos = threads.stream()
                    .mapToLong(thread -> ManagementFactory.getThreadMXBean().getThreadCpuTime(thread.threadId()))
                    .sum();
            return unchanged.updateAndGet(polls -> last.getAndSet(nanos) == nanos ? polls + 1 : 0) >= 50;
        });
    }
}
