package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.MessageChannel;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests what the rounds of a resync cost the source host. The test plays the hub of a machine with two disks.
class ResyncRoundsTest {
    private static final int CLUSTER = Protocol.CLUSTER_BYTES;
    private static final int MIB = 1 << 20;
    private static final int DATA = 2 * MIB;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final Random random = new Random(Seeds.next("ResyncRoundsTest"));

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void holes_are_skipped_although_the_guest_writes_to_them_during_the_search(boolean isFullComparison)
            throws IOException {
        try (Machine machine = new Machine(64L << 30, 16 * MIB)) {
            if (isFullComparison) {
                machine.read(machine.round());
                for (BlockDevice guest : machine.guests) {
                    ((ProtectedDisk) guest).compareAll();
                }
            }
            for (int i = 0; i < 2; i++) {
                BlockDevice guest = machine.guests.get(i);
                machine.disks.get(i).afterSearch = () -> {
                    write(guest, DATA, 512);
                    write(guest, 5L << 30, CLUSTER);
                };
            }
            List<Range> ranges = machine.round();
            assertEquals(
                    2 * (DATA + 2 * CLUSTER),
                    ranges.stream().mapToLong(Range::sizeSectors).sum() * 512);
            machine.read(ranges);
            assertEquals(List.of(), machine.round());
            for (int i = 0; i < 2; i++) {
                for (long offset : new long[] {DATA, 5L << 30}) {
                    assertArrayEquals(
                            DiskModel.read(machine.disks.get(i), offset, 2 * CLUSTER),
                            DiskModel.read(machine.replicas.get(i), offset, 2 * CLUSTER));
                }
            }
        }
    }

    @Test
    void a_full_queue_keeps_the_holes_of_a_round() throws IOException {
        Volume volume = new Volume("V1", new Gate(new MemoryDevice(64 * MIB)), directory.resolve("log"), () -> {});
        SendQueue outgoing = new SendQueue(InstantSource.system(), CLUSTER);
        outgoing.resume(List.of(volume), 0);
        outgoing.open();
        assertEquals(List.of(), new ResyncRounds(List.of(volume), outgoing).next());
        outgoing.wrote(volume, 0, CLUSTER, ByteBuffer.allocate(CLUSTER));
        outgoing.wrote(volume, MIB, CLUSTER, ByteBuffer.allocate(CLUSTER));
        assertEquals(CLUSTER, volume.staleBytes());
        outgoing.close();
        volume.closeLog();
    }

    @ParameterizedTest
    @ValueSource(ints = {MIB, 16 * MIB})
    void a_snapshot_ends_in_a_point_and_uses_the_drive_only_beyond_the_memory_limit(int memory) throws IOException {
        try (Machine machine = new Machine(1L << 30, memory)) {
            List<Range> ranges = machine.snapshotRound();
            byte[] expected = data(machine.disks);
            machine.rewrite();
            // Only the unread clusters need before-images.
            machine.guests.getLast().discard(0, 1L << 30);
            assertEquals(memory < 2 * DATA, hasBufferFile());
            machine.read(ranges);
            assertArrayEquals(expected, machine.exact);
            assertFalse(hasBufferFile());
        }
    }

    @Test
    void rounds_that_hardly_shrink_alternate_with_snapshots() throws IOException {
        try (Machine machine = new Machine(DATA, 16 * MIB)) {
            List<Boolean> snapshots = new ArrayList<>();
            for (int round = 0; round < 5; round++) {
                Range first = machine.round().getFirst();
                boolean isSnapshot = machine.agent.volumes().getFirst().snapshot != null;
                snapshots.add(isSnapshot);
                if (isSnapshot) {
                    machine.rewrite();
                    machine.read(List.of(first, new Range(1, 0, DATA / 512, false)));
                } else {
                    machine.read(List.of(new Range(0, first.offsetSectors(), CLUSTER / 512, false)));
                }
            }
            assertEquals(List.of(false, false, true, false, true), snapshots);
        }
    }

    @Test
    void a_guest_that_runs_out_of_space_gets_that_of_all_before_images() throws IOException {
        try (Machine machine = new Machine(4 * DATA, MIB)) {
            List<Range> ranges = machine.snapshotRound();
            machine.rewrite();
            machine.disks.getFirst().isFull = this::hasBufferFile;
            write(machine.guests.getFirst(), 0, DATA);
            machine.read(ranges);
            assertNull(machine.exact);

            machine.read(machine.round());
            assertArrayEquals(data(machine.disks), machine.exact);
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {MIB, 16 * MIB})
    void a_drive_that_is_full_without_before_images_fails_the_write(int memory) throws IOException {
        try (Machine machine = new Machine(4 * DATA, memory)) {
            var _ = machine.snapshotRound();
            machine.disks.getFirst().isFull = () -> true;
            assertEquals(
                    Kind.NO_SPACE,
                    assertThrows(BlockException.class, machine::rewrite).kind());
        }
    }

    @Test
    @NeedsRoot
    void before_images_leave_a_small_drive_alone_and_yield_to_other_programs() throws Exception {
        run("mount", "-t", "tmpfs", "-o", "size=12m", "small", directory.toString());
        try {
            try (Machine machine = new Machine(4 * DATA, 3 * MIB)) {
                List<Range> ranges = machine.snapshotRound();
                machine.rewrite();
                assertTrue(hasBufferFile());
                Files.write(directory.resolve("other"), new byte[7 * MIB]);
                machine.mark();
                assertFalse(hasBufferFile());
                machine.read(ranges);
                assertArrayEquals(data(machine.disks), machine.exact);

                for (BlockDevice guest : machine.guests) {
                    ((ProtectedDisk) guest).compareAll();
                }
                ranges = machine.snapshotRound();
                byte[] expected = data(machine.disks);
                write(machine.guests.getFirst(), 0, DATA);
                assertFalse(hasBufferFile());
                machine.read(ranges);
                assertArrayEquals(expected, machine.exact);
            }
        } finally {
            run("umount", "-l", directory.toString());
        }
    }

    private static void run(String... command) throws IOException, InterruptedException {
        assertEquals(0, new ProcessBuilder(command).start().waitFor());
    }

    private boolean hasBufferFile() {
        try (Stream<Path> descriptors = Files.list(Path.of("/proc/self/fd"))) {
            return descriptors.anyMatch(descriptor -> {
                try {
                    return Files.readSymbolicLink(descriptor).toString().startsWith(directory + "/snapshot of ");
                } catch (IOException _) {
                    // The descriptor has been closed.
                    return false;
                }
            });
        } catch (IOException e) {
            throw new AssertionError(e);
        }
    }

    private void write(BlockDevice disk, long offset, int length) throws BlockException {
        byte[] data = new byte[length];
        random.nextBytes(data);
        disk.write(offset, ByteBuffer.wrap(data), WriteFlag.NONE);
    }

    private static byte[] data(List<? extends BlockDevice> disks) throws IOException {
        ByteBuffer all = ByteBuffer.allocate(disks.size() * DATA);
        for (BlockDevice disk : disks) {
            all.put(DiskModel.read(disk, 0, DATA));
        }
        return all.array();
    }

    private interface Step {
        void run() throws BlockException;
    }

    /// A disk that can be full, and whose next block status can be outdated when it is returned.
    private static final class Disk extends FilterDevice {
        private volatile BooleanSupplier isFull = () -> false;
        private volatile Step afterSearch = () -> {};

        Disk(long bytes) {
            super(new Gate(new MemoryDevice(bytes)));
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            if (isFull.getAsBoolean()) {
                source.position(source.limit() / 2);
                throw new BlockException(Kind.NO_SPACE, "the drive is full");
            }
            super.write(offset, source, flags);
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            List<Extent> found = super.extents(offset, length);
            Step step = afterSearch;
            afterSearch = () -> {};
            step.run();
            return found;
        }
    }

    /// A connected agent whose disks begin with [#DATA] bytes, and the hub's end of its connection.
    private final class Machine implements AutoCloseable {
        private final List<Disk> disks = new ArrayList<>();
        private final List<BlockDevice> guests = new ArrayList<>();
        private final List<BlockDevice> replicas = new ArrayList<>();
        private final Agent agent;
        private final MessageChannel channel;

        /// The data of the replicas at the last exact point.
        private byte @Nullable [] exact;

        Machine(long diskBytes, long queueBytes) throws IOException {
            Address hub = new Address.Unix(directory.resolve("hub"));
            agent = new Agent(new AgentOptions("vm", hub, null, null), InstantSource.system(), queueBytes, 1);
            agent.begin();
            for (int i = 0; i < 2; i++) {
                disks.add(new Disk(diskBytes));
                replicas.add(new MemoryDevice(diskBytes));
                write(disks.getLast(), 0, DATA);
                guests.add(agent.protect("V" + i, new Gate(disks.getLast()), directory.resolve("log" + i)));
            }
            try (ServerSocketChannel server = hub.openServerSocket()) {
                channel = accept(server.bind(hub.socketAddress()));
            }
            send(new Message.Welcome(Protocol.VERSION, new UUID(1, 1), 0, false, 0, 0));
            var _ = receive(Message.ReportVmVolumes.class);
            send(new Message.StartProtect(0, "V0"));
            send(new Message.StartProtect(1, "V1"));
        }

        /// The agent closes a connection that it began before it had both disks.
        private static MessageChannel accept(ServerSocketChannel server) throws IOException {
            while (true) {
                MessageChannel next = new MessageChannel(server.accept());
                try {
                    var _ = next.read();
                    return next;
                } catch (IOException _) {
                    next.close();
                }
            }
        }

        void rewrite() throws BlockException {
            for (BlockDevice guest : guests) {
                write(guest, 0, DATA);
            }
        }

        List<Range> round() throws IOException {
            send(new Message.StaleReq());
            return receive(Message.StaleRes.class).ranges();
        }

        /// Starts rounds without reading, until the agent takes a snapshot.
        List<Range> snapshotRound() throws IOException {
            List<Range> ranges;
            do {
                ranges = round();
            } while (agent.volumes().getFirst().snapshot == null);
            return ranges;
        }

        void read(List<Range> ranges) throws IOException {
            for (Range range : ranges) {
                int sectors = (int) range.sizeSectors();
                send(new Message.RemoteIoReq(
                        0, sectors, range.volumeId(), range.offsetSectors(), true, Message.NOTHING));
                Message.RemoteIoRes reply = receive(Message.RemoteIoRes.class);
                assertEquals(0, reply.ioStatus());
                apply(range.volumeId(), range.offsetSectors(), sectors, reply.data());
            }
            mark();
        }

        /// Waits until the agent has completed all that follows from the earlier messages.
        void mark() throws IOException {
            for (String name : List.of("first", "second")) {
                send(new Message.Mark(false, name, false));
                Message.Point point;
                do {
                    point = receive(Message.Point.class);
                } while (!point.name().equals(name));
            }
        }

        private void send(Message message) throws IOException {
            channel.write(message);
            channel.flush();
        }

        private <T> T receive(Class<T> type) throws IOException {
            while (true) {
                Message message = channel.read();
                if (message instanceof Message.ProtectedWrite write && write.status() == 0) {
                    apply(write.volumeId(), write.offsetSectors(), write.sizeSectors(), write.data());
                } else if (message instanceof Message.Point point && point.exact()) {
                    exact = data(replicas);
                }
                if (type.isInstance(message)) {
                    return type.cast(message);
                }
            }
        }

        private void apply(long volume, long sector, long sectors, ByteBuffer data) throws BlockException {
            if (data.hasRemaining()) {
                replicas.get((int) volume).write(sector * 512, data, WriteFlag.NONE);
            } else {
                replicas.get((int) volume).zero(sector * 512, sectors * 512, WriteFlag.UNMAP);
            }
        }

        @Override
        public void close() throws IOException {
            agent.close();
            channel.close();
            for (BlockDevice guest : guests) {
                guest.close();
            }
        }
    }
}
