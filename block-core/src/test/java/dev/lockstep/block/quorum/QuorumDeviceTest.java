package dev.lockstep.block.quorum;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.quorum.QuorumEvent.Failure;
import dev.lockstep.block.quorum.QuorumEvent.ReportBad;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class QuorumDeviceTest extends BlockDeviceContract {
    private static final int SIZE = 1 << 16;

    private final List<MemoryDevice> disks = new ArrayList<>();
    private final List<FaultDevice> faults = new ArrayList<>();
    private final List<QuorumEvent> events = new CopyOnWriteArrayList<>();

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        QuorumDevice device = quorum(QuorumOptions.voting(2), 3, contents.length);
        fill(device, contents);
        return device;
    }

    /// Checks that the copies are equal and that no error was reported.
    @Override
    protected void checkHealth(BlockDevice device) throws Exception {
        byte[] first = DiskModel.read(disks.getFirst(), 0, size());
        for (MemoryDevice disk : disks) {
            assertArrayEquals(first, DiskModel.read(disk, 0, size()));
        }
        assertEquals(List.of(), events);
    }

    private QuorumDevice quorum(QuorumOptions options, int children, int size) throws BlockException {
        List<QuorumChild> made = new ArrayList<>();
        for (int index = 0; index < children; index++) {
            disks.add(new MemoryDevice(size));
            faults.add(new FaultDevice(new Gate(disks.get(index))));
            made.add(new QuorumChild("child" + index, new Gate(faults.get(index))));
        }
        return new QuorumDevice("q", options, made, events::add);
    }

    private Gate gate(QuorumOptions options, int children) throws BlockException {
        return new Gate(quorum(options, children, SIZE));
    }

    private void corrupt(int disk, long offset) throws BlockException {
        disks.get(disk).write(offset, ByteBuffer.wrap(new byte[] {66}), WriteFlag.NONE);
    }

    @Test
    void the_majority_wins_and_the_outvoted_child_is_reported() throws Exception {
        Gate gate = gate(QuorumOptions.voting(2), 3);
        corrupt(0, 600);
        byte[] found = DiskModel.read(gate, 512, 512);
        assertArrayEquals(new byte[512], found);
        assertEquals(List.of(new ReportBad(QuorumEvent.Operation.READ, null, "child0", 512, 512)), events);
        assertEquals(66, DiskModel.read(disks.get(0), 600, 1)[0]);
    }

    @Test
    void an_outvoted_child_is_rewritten_if_configured() throws Exception {
        Gate gate = gate(new QuorumOptions(2, QuorumOptions.ReadPattern.QUORUM, true), 3);
        corrupt(2, 600);
        DiskModel.read(gate, 512, 512);
        assertEquals(0, DiskModel.read(disks.get(2), 600, 1)[0]);
        DiskModel.read(gate, 512, 512);
        assertEquals(1, events.size());
    }

    @Test
    void a_child_counts_as_damaged_until_it_has_the_right_data() throws Exception {
        QuorumDevice quorum = quorum(QuorumOptions.voting(2), 3, SIZE);
        corrupt(0, 600);
        corrupt(0, 5000);
        DiskModel.read(quorum, 0, SIZE);
        assertEquals(1024, quorum.status().getFirst().damagedBytes());
        assertEquals(1, quorum.status().getFirst().faults());
        quorum.zero(0, 4096, WriteFlag.NONE);
        assertEquals(512, quorum.status().getFirst().damagedBytes());
        var flushes = faults.getFirst().add(Fault.error(Kind.IO).on(Operation.FLUSH));
        quorum.flush();
        assertEquals(4096 + 512, quorum.status().getFirst().damagedBytes());
        DiskModel.read(quorum, 0, SIZE);
        assertEquals(4096 + 512, quorum.status().getFirst().damagedBytes(), "the read may come from its cache");
        flushes.remove();
        DiskModel.read(quorum, 0, SIZE);
        assertTrue(quorum.status().getFirst().repairedBytes() >= 4096, "the cached data is written again");
        assertEquals(512, quorum.status().getFirst().damagedBytes());
        assertEquals(0, quorum.status().getLast().faults());
    }

    @Test
    void children_that_are_corrupt_in_different_sectors_of_a_read_are_all_repaired() throws Exception {
        Gate gate = gate(new QuorumOptions(2, QuorumOptions.ReadPattern.QUORUM, true), 3);
        corrupt(0, 511);
        corrupt(1, 512);
        corrupt(2, 4000);
        assertArrayEquals(new byte[4000], DiskModel.read(gate, 100, 4000));
        for (MemoryDevice disk : disks) {
            assertArrayEquals(new byte[SIZE], DiskModel.read(disk, 0, SIZE));
        }
    }

    @Test
    void an_unreadable_range_is_rewritten_and_counts_as_repaired_only_if_it_is_then_readable() throws Exception {
        QuorumDevice quorum = quorum(new QuorumOptions(2, QuorumOptions.ReadPattern.QUORUM, true), 3, SIZE);
        corrupt(0, 0);
        faults.getFirst().add(Fault.error(Kind.IO).on(Operation.READ).times(1));
        DiskModel.read(quorum, 0, 512);
        assertEquals(0, DiskModel.read(disks.getFirst(), 0, 1)[0]);
        assertEquals(0, quorum.status().getFirst().damagedBytes());

        faults.getFirst().add(Fault.error(Kind.IO).on(Operation.READ));
        DiskModel.read(quorum, 0, 512);
        assertEquals(512, quorum.status().getFirst().damagedBytes());
    }

    @Test
    void a_hole_needs_as_many_votes_as_a_read() throws Exception {
        Gate gate = gate(QuorumOptions.voting(2), 3);
        faults.get(0).add(Fault.error(Kind.IO).on(Operation.EXTENTS));
        assertEquals(List.of(Extent.of(0, SIZE, Extent.Kind.HOLE)), gate.extents(0, SIZE));
        faults.get(1).add(Fault.error(Kind.IO).on(Operation.EXTENTS));
        assertEquals(List.of(Extent.of(0, SIZE, Extent.Kind.DATA)), gate.extents(0, SIZE));
    }

    @Test
    void without_agreement_a_read_fails() throws Exception {
        Gate gate = gate(QuorumOptions.voting(2), 3);
        corrupt(0, 10);
        corrupt(1, 11);
        BlockException failure = assertThrows(BlockException.class, () -> gate.read(0, ByteBuffer.allocate(512)));
        assertTrue(failure.getMessage().endsWith("the first difference is at offset 0xa"));
        assertEquals(List.of(new Failure("q", 0, 512)), events);
    }

    @Test
    void a_read_survives_as_many_failures_as_the_threshold_allows() throws Exception {
        Gate gate = gate(QuorumOptions.voting(2), 3);
        faults.get(0).add(Fault.error(Kind.TIMEOUT).on(Operation.READ));
        assertArrayEquals(new byte[512], DiskModel.read(gate, 0, 512));
        ReportBad report = (ReportBad) events.getFirst();
        assertEquals("child0", report.node());
        assertTrue(String.valueOf(report.error()).contains("injected fault"));
        faults.get(1).add(Fault.error(Kind.TIMEOUT).on(Operation.READ));
        events.clear();
        assertKind(Kind.TIMEOUT, () -> gate.read(0, ByteBuffer.allocate(512)));
        assertEquals(3, events.size());
        assertEquals(new Failure("q", 0, 512), events.getLast());
    }

    @Test
    void a_read_that_misses_the_page_cache_starts_the_reads_of_all_children_and_needs_all_of_them() throws Exception {
        Set<String> loaded = new HashSet<>();
        List<QuorumChild> children = Stream.of("a", "b", "c")
                .map(name -> new QuorumChild(name, new Gate(new FilterDevice(new MemoryDevice(SIZE)) {
                    @Override
                    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
                        if (loaded.add(name)) {
                            PageCache.recordMiss();
                            return false;
                        }
                        return child.readNow(offset, target);
                    }
                })))
                .toList();
        try (var quorum = new QuorumDevice("q", QuorumOptions.voting(2), children, events::add)) {
            for (var evicted : List.of(Set.of("a", "b", "c"), Set.of("a"), Set.of("b"), Set.of("c"))) {
                loaded.removeAll(evicted);
                assertFalse(quorum.readNow(0, ByteBuffer.allocate(512)));
                assertTrue(PageCache.pollMiss());
                assertTrue(quorum.readNow(0, ByteBuffer.allocate(512)));
            }
        }
    }

    @Test
    void fifo_reads_the_first_child_that_can_be_read() throws Exception {
        Gate gate = gate(QuorumOptions.fifo(1), 3);
        corrupt(1, 0);
        assertEquals(0, DiskModel.read(gate, 0, 1)[0]);
        assertTrue(gate.readNow(0, ByteBuffer.allocate(1)));
        var rule = faults.get(0).add(Fault.error(Kind.IO).on(Operation.READ));
        assertFalse(gate.readNow(0, ByteBuffer.allocate(1)));
        assertEquals(66, DiskModel.read(gate, 0, 1)[0]);
        assertEquals("child0", ((ReportBad) events.getFirst()).node());
        rule.remove();
        faults.forEach(fault -> fault.add(Fault.error(Kind.IO).on(Operation.READ)));
        assertKind(Kind.IO, () -> gate.read(0, ByteBuffer.allocate(1)));
    }

    @Test
    void writes_zeroes_discards_and_flushes_are_voted_too() throws Exception {
        Gate gate = gate(QuorumOptions.voting(2), 3);
        FaultDevice first = faults.get(0);
        first.add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE, Operation.ZERO, Operation.FLUSH));
        gate.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
        gate.zero(512, 512, WriteFlag.NONE);
        gate.discard(1024, 512);
        gate.flush();
        assertEquals(
                List.of("WRITE 0 512", "WRITE 512 512", "WRITE 1024 512", "FLUSH 0 " + SIZE),
                events.stream().map(QuorumDeviceTest::summary).toList());
        faults.get(1).add(Fault.error(Kind.NO_SPACE));
        assertKind(Kind.NO_SPACE, () -> gate.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
        assertEquals(new Failure("q", 0, 512), events.getLast());
        assertKind(Kind.NO_SPACE, () -> gate.zero(0, 512, WriteFlag.NONE));
        assertKind(Kind.NO_SPACE, gate::flush);
    }

    private static String summary(QuorumEvent event) {
        ReportBad bad = (ReportBad) event;
        return bad.operation() + " " + bad.offset() + " " + bad.length();
    }

    @Test
    void a_slow_child_does_not_delay_requests_to_the_others() throws Exception {
        Gate gate = gate(QuorumOptions.voting(2), 3);
        var slow = faults.get(0).add(Fault.hold().on(Operation.WRITE));
        Thread writer = Thread.startVirtualThread(() -> {
            try {
                gate.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
            } catch (BlockException e) {
                throw new AssertionError(e);
            }
        });
        await().untilAsserted(() -> assertEquals(1, DiskModel.read(disks.get(2), 0, 1)[0]));
        assertFalse(writer.join(Duration.ofMillis(20)), "every child is waited for");
        slow.remove();
        assertTrue(writer.join(Duration.ofMinutes(1)));
        assertEquals(1, DiskModel.read(disks.get(0), 0, 1)[0]);
    }

    @Test
    void overlapping_writes_keep_the_copies_equal_and_votes_see_no_partial_write() throws Exception {
        long seed = Seeds.next("QuorumDeviceTest");
        Gate gate = gate(new QuorumOptions(2, QuorumOptions.ReadPattern.QUORUM, true), 3);
        faults.get(1).add(Fault.delay(Duration.ofNanos(30_000)).in(0, SIZE / 2));
        faults.get(2).add(Fault.delay(Duration.ofNanos(30_000)).in(SIZE / 2, SIZE / 2));
        runAll(6, worker -> {
            Random random = new Random(seed + worker);
            for (int step = 0; step < 200; step++) {
                int offset = random.nextInt(SIZE - 4096);
                byte[] bytes = new byte[1 + random.nextInt(4096)];
                Arrays.fill(bytes, (byte) random.nextInt());
                if (random.nextBoolean()) {
                    gate.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                } else {
                    gate.read(offset, ByteBuffer.wrap(bytes));
                }
            }
        });
        byte[] first = DiskModel.read(disks.get(0), 0, SIZE);
        assertArrayEquals(first, DiskModel.read(disks.get(1), 0, SIZE));
        assertArrayEquals(first, DiskModel.read(disks.get(2), 0, SIZE));
        assertEquals(List.of(), events);
    }

    /// The copies would diverge if only some children supported fast zeroing.
    @Test
    void a_fast_zero_reaches_every_child() throws Exception {
        MemoryDevice disk = new MemoryDevice(SIZE);
        FilterDevice slow = new FilterDevice(new Gate(disk)) {
            @Override
            public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
                if (flags.contains(WriteFlag.FAST)) {
                    throw new BlockException(Kind.UNSUPPORTED, "it is slow");
                }
                super.zero(offset, length, flags);
            }
        };
        List<QuorumChild> children = List.of(
                new QuorumChild("fast", new Gate(new MemoryDevice(SIZE))), new QuorumChild("slow", new Gate(slow)));
        Gate gate = new Gate(new QuorumDevice("q", QuorumOptions.voting(1), children, events::add));
        gate.write(0, ByteBuffer.wrap(new byte[] {1, 2, 3}), WriteFlag.NONE);
        gate.zero(0, SIZE, Set.of(WriteFlag.FAST));
        assertArrayEquals(new byte[SIZE], DiskModel.read(disk, 0, SIZE));
    }

    @Test
    void children_can_be_added_and_removed_but_not_below_the_threshold() throws Exception {
        QuorumDevice device = quorum(QuorumOptions.voting(2), 2, SIZE);
        Gate gate = new Gate(device);
        gate.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        assertKind(Kind.INVALID, () -> device.removeChild("child0"));
        MemoryDevice copy = new MemoryDevice(SIZE);
        copy.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        gate.drain();
        device.add(new OwnedChild(new QuorumChild("child2", new Gate(copy))));
        device.removeChild("child0");
        gate.open();
        gate.write(0, ByteBuffer.wrap(new byte[] {2}), WriteFlag.NONE);
        assertEquals(1, DiskModel.read(disks.get(0), 0, 1)[0]);
        assertEquals(2, DiskModel.read(copy, 0, 1)[0]);
        assertKind(Kind.INVALID, () -> device.removeChild("child0"));
        QuorumChild twin = new QuorumChild("child1", new Gate(copy));
        assertKind(Kind.INVALID, () -> device.add(new OwnedChild(twin)));
        QuorumChild small = new QuorumChild("small", new Gate(new MemoryDevice(512)));
        assertKind(Kind.INVALID, () -> device.add(new OwnedChild(small)));
        assertKind(Kind.INVALID, () -> quorum(QuorumOptions.voting(3), 2, SIZE));
        assertKind(Kind.INVALID, () -> quorum(QuorumOptions.voting(0), 1, SIZE));
    }

    @Test
    void a_hole_is_reported_only_if_all_children_report_it() throws Exception {
        Gate gate = gate(QuorumOptions.voting(1), 2);
        gate.discard(0, SIZE);
        assertEquals(List.of(Extent.of(0, SIZE, Extent.Kind.HOLE)), gate.extents(0, SIZE));
        corrupt(1, 0);
        assertEquals(Extent.Kind.DATA, gate.extents(0, SIZE).getFirst().kind());
    }

    @Test
    void a_single_child_is_read_without_blocking() throws Exception {
        Gate gate = gate(QuorumOptions.voting(1), 1);
        assertTrue(gate.readNow(0, ByteBuffer.allocate(512)));
    }
}
