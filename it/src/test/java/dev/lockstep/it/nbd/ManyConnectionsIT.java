package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.RawNbd;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;
import java.util.Random;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// Measures throughput and memory use with many concurrent clients, some of which misbehave. The figures are
/// printed.
@Isolated
@NeedsPeers
class ManyConnectionsIT {
    private static final int IDLE = 1000;
    private static final int BUSY = 200;
    private static final int BLOCK = 4096;
    private static final int DISK_BYTES = 64 << 20;
    private static final long BUSY_NANOS = TimeUnit.SECONDS.toNanos(3);
    private static final long KIB = 1024;
    private static final int STALLED_READ = 1 << 20;

    /// A connection's handler, its channel and its decoder's first buffer.
    private static final long IDLE_KIB_MAX = 32;

    /// The JVM's own growth under load: compiled code, heap and thread stacks.
    private static final long WARM_UP_KIB_MAX = 256 * KIB;

    /// The memory quota: 64 MiB for each of four connections that leave their replies unread.
    private static final long HELD_KIB_MAX = 256 * KIB;

    /// The misbehaving clients take CPU time from all others, so the limit is generous. On a loaded machine the
    /// slowest client kept 25 % of its rate, but only 8 % when it had to wait for a turn of every flooding client.
    private static final long SLOWER_MAX = 10;

    /// Other load on the machine can distort a measurement of rates, so one that fails is repeated.
    private static final int ATTEMPTS = 3;

    @TempDir
    Path directory;

    private Address address;
    private Lockstep server;
    private final Queue<RawNbd> open = new ConcurrentLinkedQueue<>();
    private final ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();

    @BeforeEach
    void serve() throws IOException {
        Path disk = directory.resolve("disk.raw");
        byte[] bytes = new byte[DISK_BYTES];
        new Random(1).nextBytes(bytes);
        Files.write(disk, bytes);
        Path socket = directory.resolve("s");
        address = new Address.Unix(socket);
        server = Lockstep.start(
                "nbd", "-f", "raw", "-t", "-e", "0", "-x", "disk", "-k", socket.toString(), disk.toString());
    }

    @AfterEach
    void stop() throws IOException {
        disconnectAll();
        threads.close();
        server.close();
    }

    private void disconnectAll() throws IOException {
        for (RawNbd connection = open.poll(); connection != null; connection = open.poll()) {
            connection.close();
        }
    }

    @Test
    void a_thousand_idle_clients_cost_little_and_200_busy_ones_get_equal_shares() throws Exception {
        long startKib = residentKib();
        assertTrue(startKib < 100 << 10, "an idle server has %d KiB".formatted(startKib));
        List<RawNbd> busy = connect(BUSY);
        share(busy);
        long before = residentKib();
        List<RawNbd> idle = connect(IDLE);
        long idleKib = (residentKib() - before) / IDLE;
        long[] counts = share(busy);
        long after = residentKib();
        long fair = Arrays.stream(counts).sum() / BUSY;
        System.out.printf(
                "%d busy beside %d idle: %d requests a second, shares of the fair one %.2f to"
                        + " %.2f; an idle one costs %d KiB; resident %d MiB%n",
                BUSY,
                IDLE,
                fair * BUSY / TimeUnit.NANOSECONDS.toSeconds(BUSY_NANOS),
                (double) counts[0] / fair,
                (double) counts[BUSY - 1] / fair,
                idleKib,
                after / KIB);
        assertTrue(idleKib <= IDLE_KIB_MAX, () -> idleKib + " KiB for an idle connection");
        for (int attempt = 1; attempt < ATTEMPTS && !isFair(counts); attempt++) {
            counts = share(busy);
        }
        assertTrue(isFair(counts), Arrays.toString(counts));
        for (RawNbd connection : idle) {
            ask(connection, 0);
        }
    }

    /// Returns whether each of the sorted request counts is within a factor of two of the mean.
    private static boolean isFair(long[] counts) {
        long mean = Arrays.stream(counts).sum() / counts.length;
        return counts[0] * 2 >= mean && counts[counts.length - 1] <= mean * 2;
    }

    @Test
    void stalling_trickling_and_flooding_clients_do_not_starve_others() throws Exception {
        double kept = 0;
        for (int attempt = 0; attempt < ATTEMPTS && kept * SLOWER_MAX < 1; attempt++) {
            disconnectAll();
            kept = rateKeptBesideRogues();
        }
        assertTrue(kept * SLOWER_MAX >= 1, "the slowest client got %.2f of its undisturbed rate".formatted(kept));
    }

    /// Returns the slowest normal client's rate, as a fraction of the mean rate without rogue clients.
    private double rateKeptBesideRogues() throws Exception {
        List<RawNbd> wellBehaved = connect(20);
        share(wellBehaved);
        long alone = Arrays.stream(share(wellBehaved)).sum() / wellBehaved.size();
        List<Future<?>> rogues = new ArrayList<>();
        for (int index = 0; index < 4; index++) {
            rogues.add(threads.submit(this::stall));
            rogues.add(threads.submit(this::trickle));
            rogues.add(threads.submit(this::flood));
        }
        long[] counts = share(wellBehaved);
        long worst = counts[0];
        System.out.printf(
                "20 normal and 12 rogue clients: the slowest got %.2f of its undisturbed rate%n",
                (double) worst / alone);
        assertNoneDropped(rogues);
        return (double) worst / alone;
    }

    @Test
    void unread_replies_stay_within_the_memory_limit() throws Exception {
        share(connect(8));
        long before = residentKib();
        int stalled = 40;
        List<Future<?>> stalls = new ArrayList<>();
        for (int index = 0; index < stalled; index++) {
            stalls.add(threads.submit(this::stall));
        }
        share(connect(8));
        assertNoneDropped(stalls);
        long grown = residentKib() - before;
        System.out.printf("%d clients that read no replies: %d MiB more%n", stalled, grown / KIB);
        // One request beyond the total is always admitted.
        long max = HELD_KIB_MAX + stalled * (STALLED_READ / KIB) + WARM_UP_KIB_MAX;
        assertTrue(grown <= max, () -> grown + " KiB, more than " + max);
    }

    private static void assertNoneDropped(List<Future<?>> clients) {
        for (Future<?> client : clients) {
            assertNotEquals(Future.State.FAILED, client.state());
        }
    }

    private long residentKib() throws IOException {
        return Files.readAllLines(Path.of("/proc/" + server.pid() + "/status")).stream()
                .filter(line -> line.startsWith("VmRSS:"))
                .mapToLong(line -> Long.parseLong(line.replaceAll("\\D", "")))
                .findFirst()
                .orElseThrow();
    }

    private List<RawNbd> connect(int count) throws IOException {
        List<RawNbd> made = new ArrayList<>();
        for (int index = 0; index < count; index++) {
            made.add(connect());
        }
        return made;
    }

    private RawNbd connect() throws IOException {
        RawNbd connection = RawNbd.connect(address, "disk");
        open.add(connection);
        return connection;
    }

    /// Sends requests back to back on every connection. Returns the sorted request counts.
    private long[] share(List<RawNbd> connections) throws Exception {
        CountDownLatch start = new CountDownLatch(1);
        List<Future<Long>> counts = new ArrayList<>();
        for (RawNbd connection : connections) {
            int seed = counts.size();
            counts.add(threads.submit(() -> {
                start.await();
                return askUntil(connection, seed, System.nanoTime() + BUSY_NANOS);
            }));
        }
        start.countDown();
        return counts.stream().mapToLong(ManyConnectionsIT::result).sorted().toArray();
    }

    private static long result(Future<Long> count) {
        try {
            return count.get(60, TimeUnit.SECONDS);
        } catch (ExecutionException | TimeoutException e) {
            throw new IllegalStateException("a client got no answer", e);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private static long askUntil(RawNbd connection, int seed, long deadline) throws IOException {
        Random random = new Random(seed);
        long count = 0;
        for (; System.nanoTime() < deadline; count++) {
            ask(connection, (long) random.nextInt(DISK_BYTES / BLOCK) * BLOCK);
        }
        return count;
    }

    private static void ask(RawNbd connection, long offset) throws IOException {
        connection.send(RawNbd.request(RawNbd.READ, offset, BLOCK));
        connection.awaitReply(ByteBuffer.allocate(BLOCK));
    }

    /// Requests 200 MiB and reads none of it.
    private Void stall() throws IOException {
        RawNbd connection = connect();
        for (int index = 0; index < 200; index++) {
            connection.send(RawNbd.request(RawNbd.READ, 0, STALLED_READ));
        }
        return null;
    }

    /// Sends a write of 1 MiB byte by byte.
    private Void trickle() throws IOException {
        RawNbd connection = connect();
        connection.send(RawNbd.request(RawNbd.WRITE, 0, 1 << 20));
        ByteBuffer one = ByteBuffer.allocate(1);
        long end = System.nanoTime() + BUSY_NANOS;
        while (System.nanoTime() < end) {
            connection.send(one.clear());
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(1));
        }
        return null;
    }

    /// Keeps 256 reads of 64 KiB in flight and discards the replies.
    private Void flood() throws IOException {
        RawNbd connection = connect();
        int size = 64 << 10;
        for (int index = 0; index < 256; index++) {
            connection.send(RawNbd.request(RawNbd.READ, 0, size));
        }
        ByteBuffer payload = ByteBuffer.allocateDirect(size);
        long end = System.nanoTime() + BUSY_NANOS;
        while (System.nanoTime() < end) {
            connection.awaitReply(payload.clear());
            connection.send(RawNbd.request(RawNbd.READ, 0, size));
        }
        return null;
    }
}
