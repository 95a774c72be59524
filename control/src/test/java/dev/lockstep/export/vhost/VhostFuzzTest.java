package dev.lockstep.export.vhost;

import static dev.lockstep.export.vhost.TestFrontEnd.IN;
import static dev.lockstep.export.vhost.TestFrontEnd.MEMORY_BYTES;
import static dev.lockstep.export.vhost.TestFrontEnd.OK;
import static dev.lockstep.export.vhost.TestFrontEnd.REGION_BYTES;
import static dev.lockstep.export.vhost.TestFrontEnd.RING_SIZE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.export.vhost.TestFrontEnd.Ring;
import dev.lockstep.unix.Descriptor;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// Sends seeded random rings and messages. The server must reject them by its checks and not by an unexpected
/// exception, keep serving, and release every mapping and descriptor.
@Slow
final class VhostFuzzTest extends VhostFixture {
    private static final long[] EDGES = {
        0,
        1,
        2,
        8,
        15,
        16,
        17,
        32,
        511,
        512,
        4096,
        RING_SIZE,
        0x100,
        0xffff,
        0x10000,
        REGION_BYTES - 16,
        REGION_BYTES,
        MEMORY_BYTES - 16,
        MEMORY_BYTES,
        0x7fffffffL,
        0xffffffffL,
        1L << 32,
        0x7f0000000000L,
        Long.MAX_VALUE,
        Long.MIN_VALUE,
        -4096,
        -1
    };

    private final Random random = Seeds.scrambled(Seeds.get());
    private final List<Throwable> uncaught = new CopyOnWriteArrayList<>();
    private Thread.@Nullable UncaughtExceptionHandler previous;

    @BeforeEach
    void watchThreads() {
        previous = Thread.getDefaultUncaughtExceptionHandler();
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
            if (thread.getName().startsWith("vhost")) {
                uncaught.add(failure);
            }
        });
    }

    @AfterEach
    void nothing_was_unexpected() {
        Thread.setDefaultUncaughtExceptionHandler(previous);
        assertEquals(List.of(), uncaught);
    }

    private long edge() {
        return EDGES[random.nextInt(EDGES.length)];
    }

    /// Returns the plausible value most of the time.
    private long mutate(long plausible) {
        return random.nextInt(12) != 0 ? plausible : random.nextInt(4) == 0 ? random.nextLong() : edge();
    }

    @Test
    void random_rings_stop_at_most_their_queue() throws IOException {
        guest.connect(socket);
        Ring ring = guest.rings.get(1);
        int completed = 0;
        int stopped = 0;
        for (int round = Rounds.of(400); round > 0; round--) {
            disk.inline = random.nextBoolean();
            long table = guest.allocate(16 * 8);
            boolean indirect = random.nextBoolean();
            if (indirect) {
                guest.describe(ring.descriptors, 0, mutate(table), mutate(16 * 8), (int) mutate(4), 0);
            }
            describeRequest(indirect ? table : ring.descriptors);
            ring.offer((int) mutate(0));
            if (ring.awaitCompletion() < 0) {
                stopped++;
            } else {
                completed++;
            }
            int _ = ring.stop();
            ring.clear();
            ring.start();
            assertEquals(OK, guest.rings.getFirst().run(guest.request(IN, 0, 512)));
        }
        assertTrue(completed > 0 && stopped > 0, completed + " completed, " + stopped + " stopped");
    }

    private void describeRequest(long table) {
        int type = List.of(0, 1, 4, 8, 11, 13).get(random.nextInt(6));
        long header = guest.allocate(32);
        guest.memory.set(JAVA_INT, header, (int) mutate(type));
        guest.memory.set(JAVA_LONG, header + 8, mutate(random.nextInt(1024)));
        guest.memory.set(JAVA_LONG, header + 16, mutate(random.nextInt(1024)));
        guest.memory.set(JAVA_LONG, header + 24, mutate(8));
        describe(table, 0, header, type > 8 ? 32 : 16, 1);
        int buffers = type > 8 ? 0 : random.nextInt(3);
        for (int index = 1; index <= buffers; index++) {
            describe(table, index, guest.allocate(4096), 512L * random.nextInt(9), type == 1 ? 1 : 3);
        }
        describe(table, buffers + 1, guest.allocate(1), 1, 2);
    }

    /// Keeps valid addresses away from the rings, whose contents the test relies on.
    private void describe(long table, int index, long address, long bytes, int flags) {
        long chosen = mutate(address);
        guest.describe(
                table,
                index,
                chosen >= 0 && chosen < 1 << 20 ? address : chosen,
                mutate(bytes),
                (int) mutate(flags),
                (int) mutate(index + 1));
    }

    @Test
    void random_messages_end_at_most_their_connection() throws IOException {
        for (int round = Rounds.of(200); round > 0; round--) {
            guest.reset();
            awaitTrue(() -> !server.hasClients());
            guest.rings.forEach(Ring::clear);
            guest.connect(socket);
            assertEquals(OK, guest.write(0, round));
            try {
                for (int count = 0; count < 8; count++) {
                    sendRandomMessage();
                }
            } catch (IOException _) {
                // The server has ended the connection.
            }
        }
        guest.reset();
        awaitTrue(() -> sharedMemoryDescriptors() == 1);
    }

    private void sendRandomMessage() throws IOException {
        ByteBuffer payload = Message.allocate(48);
        while (payload.hasRemaining()) {
            payload.putLong(random.nextInt(3) == 0 ? random.nextInt(2) | edge() << 32 : edge());
        }
        payload.flip().limit(random.nextInt(4) == 0 ? random.nextInt(49) : 48);
        Descriptor[] passed = new Descriptor[random.nextInt(8) == 0 ? random.nextInt(12) : 1];
        for (int index = 0; index < passed.length; index++) {
            passed[index] = random.nextBoolean() ? guest.memoryFile : guest.rings.get(1).kick;
        }
        int type = random.nextInt(42);
        if (random.nextInt(16) == 0) {
            guest.sendRaw(payload, passed);
            throw new IOException("the framing is lost");
        }
        ByteBuffer _ = guest.get(type, payload, passed);
    }

    private static long sharedMemoryDescriptors() throws IOException {
        try (Stream<Path> links = Files.list(Path.of("/proc/self/fd"))) {
            return links.filter(VhostFuzzTest::isSharedMemory).count();
        }
    }

    private static boolean isSharedMemory(Path link) {
        try {
            return Files.readSymbolicLink(link).toString().contains("lockstep-vhost-user");
        } catch (IOException _) {
            return false;
        }
    }
}
