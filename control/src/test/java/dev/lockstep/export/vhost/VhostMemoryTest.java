package dev.lockstep.export.vhost;

import static dev.lockstep.export.vhost.TestFrontEnd.FRONT_END_ADDRESS;
import static dev.lockstep.export.vhost.TestFrontEnd.IN;
import static dev.lockstep.export.vhost.TestFrontEnd.LOG_ALL;
import static dev.lockstep.export.vhost.TestFrontEnd.MEMORY_BYTES;
import static dev.lockstep.export.vhost.TestFrontEnd.OK;
import static dev.lockstep.export.vhost.TestFrontEnd.OUT;
import static dev.lockstep.export.vhost.TestFrontEnd.REGION_BYTES;
import static dev.lockstep.export.vhost.TestFrontEnd.longs;
import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.export.vhost.TestFrontEnd.Request;
import dev.lockstep.export.vhost.TestFrontEnd.Ring;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests how guest memory is mapped, and the messages that a front end sends while requests are in flight.
final class VhostMemoryTest extends VhostFixture {
    private static final String FILE_NAME = "lockstep-vhost-user-extra";
    private static final int MFD_SEALABLE = 3;
    private static final int MFD_HUGETLB_2MB = 4 | 21 << 26;
    private static final int F_ADD_SEALS = 1033;
    private static final int F_SEAL_SHRINK = 2;
    private static final int LOG_BYTES = MEMORY_BYTES / 4096 / 8;

    /// The guest address of memory that is added to the guest's own.
    private static final long EXTRA = 1L << 32;

    /// @param flags the `VmFlags` of `/proc/self/smaps`
    private record Mapping(long offset, long bytes, List<String> flags) {}

    private static Descriptor createFile(long bytes, int flags) {
        try (Arena arena = Arena.ofConfined()) {
            int number = Libc.call("memfd_create", Libc.text(arena, FILE_NAME), MFD_SEALABLE | flags);
            assumeTrue(number >= 0 || flags == 0, "the kernel has no huge pages of 2 MiB");
            assertEquals(0, Libc.call("ftruncate", number, bytes));
            assertEquals(0, Libc.call("fcntl", number, F_ADD_SEALS, F_SEAL_SHRINK));
            return new Descriptor(number);
        }
    }

    /// Returns the mappings of the files of [#createFile].
    private static List<Mapping> mappings() throws IOException {
        List<Mapping> found = new ArrayList<>();
        String[] fields = {};
        for (String line : Files.readAllLines(Path.of("/proc/self/smaps"))) {
            if (line.contains(FILE_NAME)) {
                // The start, the end, the permissions and the offset.
                fields = line.replaceFirst("-", " ").split(" ", 5);
            } else if (line.startsWith("VmFlags:") && fields.length > 0) {
                long bytes = Long.parseLong(fields[1], 16) - Long.parseLong(fields[0], 16);
                found.add(new Mapping(Long.parseLong(fields[3], 16), bytes, List.of(line.split(" "))));
                fields = new String[0];
            }
        }
        return found;
    }

    private void addExtra(Descriptor file, long offset, long bytes) throws IOException {
        guest.set(37, longs(0, EXTRA + offset, bytes, FRONT_END_ADDRESS + EXTRA + offset, offset), file);
    }

    private void removeExtra(long offset, long bytes) throws IOException {
        guest.set(38, longs(0, EXTRA + offset, bytes, FRONT_END_ADDRESS + EXTRA + offset, 0));
    }

    private Ring connect() throws IOException {
        guest.connect(socket);
        return guest.rings.getFirst();
    }

    /// Submits a read of 4 KiB of the value 7, and waits until the disk holds it.
    private Request holdRead(Ring ring) {
        assertEquals(OK, guest.write(HELD_OFFSET, 7));
        disk.hold();
        Request read = guest.request(IN, HELD_OFFSET, 4096);
        int _ = ring.submit(read);
        awaitTrue(disk.release::hasQueuedThreads);
        return read;
    }

    private void finishRead(Ring ring, Request read) {
        disk.release.release();
        assertTrue(ring.awaitCompletion() >= 0);
        assertEquals(OK, read.status());
        assertEquals(7, read.data().get(JAVA_BYTE, read.bytes - 1));
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void only_the_pages_of_a_region_are_mapped_unreserved_and_outside_core_dumps(boolean huge) throws IOException {
        long page = huge ? 2 << 20 : Libc.PAGE_BYTES;
        long start = 1L << 40;
        connect();
        try (Descriptor file = createFile(1L << 50, huge ? MFD_HUGETLB_2MB : 0)) {
            addExtra(file, start + 512, 1L << 36);
        }
        Mapping mapping = mappings().getFirst();
        assertEquals(List.of(start, (1L << 36) + page), List.of(mapping.offset, mapping.bytes));
        assertTrue(mapping.flags.containsAll(List.of("dd", "nr")), mapping.flags::toString);
        assertEquals(OK, guest.write(0, 1));

        removeExtra(start + 512, 1L << 36);
        assertEquals(List.of(), mappings());
    }

    @Test
    void all_announced_memory_slots_can_be_parts_of_one_large_file() throws IOException {
        connect();
        long slots = guest.get(36, longs()).getLong() - 2;
        try (Descriptor file = createFile(1L << 40, 0)) {
            for (long slot = 0; slot < slots; slot++) {
                addExtra(file, slot << 30, 1L << 30);
            }
            ByteBuffer refused = guest.get(37, longs(0, EXTRA / 2, 4096, 4096, 0), file);
            assertEquals(1, refused.getLong());
        }
        assertEquals(OK, guest.write(0, 1));
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 9, 17, 32})
    void a_table_can_have_as_many_regions_as_cloud_hypervisor_sends(int regions) throws IOException {
        Ring ring = connect();
        guest.setMemoryTable(regions);
        byte[] data = new byte[2 << 20];
        Seeds.scrambled(Seeds.get()).nextBytes(data);
        Request write = guest.request(OUT, 0, data.length);
        write.data().copyFrom(MemorySegment.ofArray(data));
        assertEquals(OK, ring.run(write));
        Request read = guest.request(IN, 0, data.length);
        assertEquals(OK, ring.run(read));
        assertArrayEquals(data, read.data().toArray(JAVA_BYTE));
    }

    @ParameterizedTest
    @ValueSource(strings = {"add", "resize", "table", "call", "error", "enable", "features"})
    void a_message_for_a_running_queue_does_not_wait_for_the_disk(String message) throws IOException {
        Ring ring = connect();
        Request read = holdRead(ring);
        switch (message) {
            case "add" -> {
                try (Descriptor file = createFile(1 << 20, 0)) {
                    addExtra(file, 0, 1 << 20);
                }
            }
            case "resize" -> {
                guest.removeRegion(REGION_BYTES, REGION_BYTES);
                guest.removeRegion(0, REGION_BYTES);
                guest.addRegion(0, MEMORY_BYTES);
            }
            case "table" -> guest.setMemoryTable(3);
            case "call" -> guest.set(13, longs(0), ring.call);
            case "error" -> guest.set(14, longs(0), ring.error);
            case "enable" -> guest.set(18, longs(1L << 32));
            default -> guest.setFeatures();
        }
        assertEquals(OK, guest.write(0, 1));
        finishRead(ring, read);
        assertFalse(ring.error.isReadable());
        assertEquals(3, ring.stop());
    }

    @Test
    void a_request_that_ends_while_its_ring_is_unmapped_is_published_afterwards() throws IOException {
        Ring ring = connect();
        Request read = holdRead(ring);
        guest.removeRegion(0, REGION_BYTES);
        disk.release.release();
        awaitTrue(() -> export.root().inFlight() == 0);
        assertEquals(1, ring.usedIndex());
        guest.addRegion(0, REGION_BYTES);
        finishRead(ring, read);
    }

    @Test
    void a_queue_can_be_stopped_while_its_ring_is_unmapped() throws IOException {
        Ring ring = connect();
        Request read = holdRead(ring);
        guest.removeRegion(0, REGION_BYTES);
        disk.release.release();
        assertEquals(2, ring.stop());
        guest.connect(socket);
        finishRead(ring, read);
    }

    @Test
    void a_removed_region_is_unmapped_as_soon_as_no_request_uses_it() throws IOException {
        Ring ring = connect();
        disk.hold();
        try (Descriptor file = createFile(4 << 20, 0)) {
            addExtra(file, 0, 1 << 20);
            addExtra(file, 2 << 20, 1 << 20);
        }
        Request read = guest.request(IN, HELD_OFFSET, 4096);
        guest.describe(ring.descriptors, 0, read.header, 16, TestFrontEnd.NEXT, 1);
        guest.describe(ring.descriptors, 1, EXTRA, 4096, TestFrontEnd.NEXT | TestFrontEnd.WRITE, 2);
        guest.describe(ring.descriptors, 2, read.status, 1, TestFrontEnd.WRITE, 0);
        ring.offer(0);
        awaitTrue(disk.release::hasQueuedThreads);
        removeExtra(0, 1 << 20);
        removeExtra(2 << 20, 1 << 20);
        assertEquals(List.of(0L), mappings().stream().map(Mapping::offset).toList());

        disk.release.release();
        assertEquals(0, ring.awaitCompletion());
        assertEquals(OK, read.status());
        awaitTrue(() -> mappings().isEmpty());
    }

    @Slow
    @Test
    void a_read_into_guest_memory_that_hangs_on_the_loop_outlasts_its_region() throws IOException {
        Ring ring = connect();
        Request write = guest.request(OUT, 0, 64 << 10);
        write.data().fill((byte) 7);
        assertEquals(OK, ring.run(write));
        disk.beforeReadNow = disk.release::acquireUninterruptibly;
        Request read = guest.request(IN, 0, 64 << 10);
        int _ = ring.submit(read);
        awaitTrue(disk.release::hasQueuedThreads);
        guest.setMemoryTable(3);
        finishRead(ring, read);
    }

    /// cloud-hypervisor sends a new log for each pass, and then reads the previous one.
    @ParameterizedTest
    @ValueSource(ints = {LOG_BYTES, LOG_BYTES + 1})
    void a_request_from_before_the_migration_is_recorded_in_the_latest_log(int logBytes) throws IOException {
        Ring ring = connect();
        ring.setAddresses(false);
        Request read = holdRead(ring);
        try (Descriptor first = createFile(logBytes, 0);
                Descriptor second = createFile(logBytes, 0)) {
            guest.set(6, longs(logBytes, 0), first);
            guest.declined &= ~LOG_ALL;
            guest.setFeatures();
            ring.setAddresses(true);
            guest.set(6, longs(logBytes, 0), second);
            BitSet firstPass = dirtyPages(first);
            finishRead(ring, read);
            int _ = ring.stop();

            assertEquals(firstPass, dirtyPages(first));
            BitSet missing = new BitSet();
            Stream.of(read.address, read.address + read.bytes - 1, read.status, ring.used)
                    .forEach(address -> missing.set((int) (address / 4096)));
            missing.andNot(dirtyPages(second));
            assertEquals(new BitSet(), missing);
        }
    }

    private static BitSet dirtyPages(Descriptor log) throws IOException {
        return BitSet.valueOf(Files.readAllBytes(log.path()));
    }

    /// cloud-hypervisor pauses a guest by disabling its queues, and QEMU by stopping them.
    @ParameterizedTest
    @ValueSource(ints = {18, 11})
    void disabling_or_stopping_a_queue_completes_its_requests(int message) throws IOException {
        Ring ring = connect();
        Request read = holdRead(ring);
        Thread.startVirtualThread(() -> {
            awaitTrue(() -> Thread.getAllStackTraces().values().stream()
                    .flatMap(Stream::of)
                    .anyMatch(frame -> frame.getMethodName().equals("drain")));
            disk.release.release();
        });
        ByteBuffer _ = guest.get(message, longs(0));
        assertEquals(OK, read.status());
        assertEquals(2, ring.usedIndex());
    }

    @Test
    void reads_return_their_data_while_the_memory_keeps_changing() throws IOException {
        Ring ring = connect();
        Random random = Seeds.scrambled(Seeds.get());
        byte[] data = new byte[512 << 10];
        random.nextBytes(data);
        disk.write(0, ByteBuffer.wrap(data), WriteFlag.NONE);
        for (int round = 0; round < 40; round++) {
            disk.inline = random.nextBoolean();
            List<Request> reads = Stream.generate(() -> guest.request(IN, 0, data.length))
                    .limit(4)
                    .toList();
            for (Request read : reads) {
                read.data().fill((byte) 0);
                int _ = ring.submit(read);
            }
            guest.setMemoryTable(1 + random.nextInt(4));
            reads.forEach(_ -> assertTrue(ring.awaitCompletion() >= 0));
            reads.forEach(read -> assertEquals(-1, read.data().mismatch(MemorySegment.ofArray(data))));
        }
    }
}
