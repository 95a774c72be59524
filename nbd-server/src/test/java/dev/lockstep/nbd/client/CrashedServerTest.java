package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Queue;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// After random writes and a server crash, a flush succeeds exactly if the server has kept all of them.
@Slow
class CrashedServerTest {
    /// Random writes go to this many bytes at the start of the disk.
    private static final int USED_BYTES = 32 << 10;

    private static final long HALF_LIMIT_BYTES = (long) UnflushedWrites.PIECES_MAX / 2 * UnflushedWrites.BLOCK_BYTES;

    @TempDir
    Path directory;

    /// A disk that keeps a copy of its used part at each flush until it crashes.
    private static final class CachingDisk extends FilterDevice {
        volatile ByteBuffer durable = ByteBuffer.allocate(USED_BYTES);
        volatile boolean hasCrashed;
        final AtomicInteger flushes = new AtomicInteger();

        /// One of these runs at the end of each flush.
        final Queue<Callable<String>> duringFlushes = new ConcurrentLinkedQueue<>();

        CachingDisk() {
            super(new Gate(new MemoryDevice(4 * HALF_LIMIT_BYTES)));
        }

        ByteBuffer contents() throws BlockException {
            ByteBuffer bytes = ByteBuffer.allocate(USED_BYTES);
            read(0, bytes);
            return bytes.flip();
        }

        @Override
        public void flush() throws BlockException {
            flushes.incrementAndGet();
            durable = hasCrashed ? durable : contents();
            try {
                String _ = Objects.requireNonNullElse(duringFlushes.poll(), () -> "")
                        .call();
            } catch (Exception e) {
                throw new AssertionError(e);
            }
        }

        @Override
        public void discard(long offset, long length) {}
    }

    @Test
    void no_loss_goes_unnoticed_and_none_is_invented() throws IOException {
        Random random = new Random(Seeds.get());
        for (int round = 0; round < Rounds.of(40); round++) {
            CachingDisk disk = new CachingDisk();
            NbdServer server = serve(disk);
            try (RemoteDevice device = open()) {
                for (int left = random.nextInt(1, 8); left > 0; left--) {
                    change(device, random);
                }
                ByteBuffer written = disk.contents();
                disk.hasCrashed = true;
                server.close();
                if (random.nextBoolean()) {
                    disk.write(0, disk.durable.duplicate(), WriteFlag.NONE);
                }
                server = serve(disk);
                assertEquals(written.equals(disk.contents()), flushes(device), "round " + round);
            } finally {
                server.close();
            }
        }
    }

    @Test
    void the_writes_in_flight_at_the_limit_share_one_flush() throws IOException {
        CachingDisk disk = new CachingDisk();
        try (NbdServer _ = serve(disk);
                RemoteDevice device = open()) {
            device.zero(0, HALF_LIMIT_BYTES, WriteFlag.UNMAP);
            List<Pending> writes = IntStream.range(0, 64)
                    .mapToObj(it -> device.startWrite(4096L * it, ByteBuffer.allocate(4096), WriteFlag.NONE))
                    .toList();
            for (Pending write : writes) {
                write.await();
            }
            assertEquals(1, disk.flushes.get());
        }
    }

    @ParameterizedTest
    @CsvSource({"true,true", "true,false", "false,true", "false,false"})
    void a_crash_during_the_own_flush_hides_no_loss_of_another_write(boolean overlaps, boolean loses) throws Exception {
        Random random = new Random(Seeds.get());
        CachingDisk disk = new CachingDisk();
        Export export = new Export("disk", new Gate(disk));
        try (NbdServer server = serve(export);
                RemoteDevice device = open()) {
            Callable<String> otherWrite = () -> {
                device.write(USED_BYTES / 2, data(random), WriteFlag.NONE);
                disk.hasCrashed = true;
                return "";
            };
            Pending unverifiable;
            if (overlaps) {
                unverifiable = device.startWrite(0, data(random), WriteFlag.NONE);
                device.write(0, data(random), WriteFlag.NONE);
                String _ = otherWrite.call();
            } else {
                device.write(0, data(random), WriteFlag.NONE);
                unverifiable = device.startZero(USED_BYTES, 3 * HALF_LIMIT_BYTES, WriteFlag.UNMAP);
                disk.duringFlushes.add(otherWrite);
            }
            disk.duringFlushes.add(() -> {
                if (loses) {
                    disk.write(0, disk.durable.duplicate(), WriteFlag.NONE);
                }
                server.hangUp(export);
                return "";
            });
            if (loses) {
                assertThrows(BlockException.class, unverifiable::await);
            } else {
                unverifiable.await();
            }
            assertEquals(!loses, flushes(device));
            assertEquals(0, device.possibleLosses());
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 512, 3584})
    void a_discard_of_one_sector_does_not_expose_the_rest_of_its_block(int offset) throws IOException {
        CachingDisk disk = new CachingDisk();
        try (NbdServer _ = serve(disk);
                RemoteDevice device = open()) {
            device.write(0, ByteBuffer.allocate(4096).putLong(2048, 1), WriteFlag.NONE);
            device.discard(offset, 512);
            assertEquals(1, disk.durable.getLong(2048));
        }
    }

    private RemoteDevice open() throws BlockException {
        return RemoteDevice.open(
                RemoteOptions.of(new NbdUri(address(), "disk")).withReconnectDelay(Duration.ofMinutes(1)));
    }

    private static void change(RemoteDevice device, Random random) throws BlockException {
        int offset = 512 * random.nextInt(USED_BYTES / 1024);
        switch (random.nextInt(8)) {
            case 0 -> device.zero(USED_BYTES, random.nextInt(1, 4) * (HALF_LIMIT_BYTES - USED_BYTES), WriteFlag.UNMAP);
            case 1 -> {
                Pending first = device.startWrite(offset, data(random), WriteFlag.NONE);
                Pending second = device.startWrite(offset, data(random), WriteFlag.NONE);
                List<Pending> both = Arrays.asList(first, second);
                Collections.shuffle(both, random);
                for (Pending write : both) {
                    write.await();
                }
            }
            default -> device.write(offset, data(random), WriteFlag.NONE);
        }
    }

    private static ByteBuffer data(Random random) {
        byte[] bytes = new byte[512 * random.nextInt(1, 20)];
        random.nextBytes(bytes);
        return ByteBuffer.wrap(bytes);
    }

    private static boolean flushes(RemoteDevice device) {
        try {
            device.flush();
            return true;
        } catch (BlockException e) {
            assertTrue(String.valueOf(device.failure()).contains("did not flush are missing"), e::toString);
            return false;
        }
    }

    private Address address() {
        return new Address.Unix(directory.resolve("socket"));
    }

    private NbdServer serve(CachingDisk disk) throws IOException {
        return serve(new Export("disk", new Gate(disk)));
    }

    private NbdServer serve(Export export) throws IOException {
        NbdServer server = NbdServer.serve(export);
        Address _ = server.listen(address());
        return server;
    }
}
