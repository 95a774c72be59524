package dev.lockstep.colo.volume;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Records;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.CrashDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.nbd.Address;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/// Tests the [CommitPattern] of a real volume whose primary is a disk with a volatile cache.
class VolumeCommitsTest {
    private static final int BLOCK_BYTES = 512;
    private static final int BLOCKS = 8;
    private static final int SIZE = BLOCKS * BLOCK_BYTES;
    private static final VolumeDisk.Description DISK = new VolumeDisk.Description("vm1", SIZE, BLOCK_BYTES);

    private final Random random = Seeds.scrambled(Seeds.next("VolumeCommitsTest"));
    private final SharedServer server = SharedServer.forOneVolume(Address.loopback(), PairTls.NONE);
    private final HostVolume host =
            new HostVolume("vm1", VolumeIdentity.NONE, "a", server, PairTls.NONE, Long.MAX_VALUE);
    private final Gate drive = new Gate(new MemoryDevice(SIZE));

    /// The requests that have reached a primary: `w` is a write, `W` one with FUA, and `f` a flush.
    private final List<String> received = Collections.synchronizedList(new ArrayList<>());

    private CrashDevice cache = new CrashDevice(drive);
    private Identity identity = Identity.first(new Nonce(0, 1));
    private Primary primary = new Primary();
    private int value;

    private final class Primary extends FilterDevice implements Route {
        final Semaphore flushes = new Semaphore(1);
        boolean failsSyncs;

        /// Whether the primary loses power during its next sync.
        boolean crashes;

        Primary() {
            super(cache);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            received.add(flags.isEmpty() ? "w" : "W");
            child.write(offset, source.duplicate(), WriteFlag.NONE);
            if (!flags.isEmpty()) {
                beginSync();
            }
            child.write(offset, source, flags);
        }

        @Override
        public Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
            return () -> write(offset, source.duplicate(), WriteFlag.NONE);
        }

        @Override
        public void flush() throws BlockException {
            received.add("f");
            flushes.acquireUninterruptibly();
            flushes.release();
            beginSync();
            child.flush();
        }

        private void beginSync() throws BlockException {
            if (crashes) {
                cutPower();
            }
            if (failsSyncs) {
                throw new BlockException(BlockException.Kind.IO, "the sync has failed");
            }
        }

        @Override
        public BlockDevice reader(int disk) {
            return this;
        }

        @Override
        public Writer openWriter(String name, Nonce group, long heldTerm) {
            return new Writer(1, List.of(this));
        }

        @Override
        public boolean isLocal() {
            return true;
        }

        @Override
        public boolean confirmsFailure(BlockDevice device, BlockException error) {
            return equals(primary);
        }
    }

    @BeforeEach
    void changeRoute() {
        primary = new Primary();
        host.volume().useRoute(primary, identity, Optional.empty(), System.nanoTime());
    }

    @AfterEach
    void close() {
        host.close(() -> {});
        server.close();
    }

    private void cutPower() throws BlockException {
        cache.crash(random);
        cache = new CrashDevice(drive);
        identity = identity.branch(WriteLoss.UNFLUSHED.mark(new Nonce(0, random.nextLong())));
        changeRoute();
    }

    private VolumeClient connect() {
        return new VolumeClient(host.volume(), 0, DISK, WriterProcesses.Origin.UNKNOWN);
    }

    private VolumeClient committingClient() throws BlockException {
        VolumeClient client = connect();
        assertEquals(
                "wf".repeat(CommitPattern.COMMITS_MIN) + "WW",
                send(client, "wf".repeat(CommitPattern.COMMITS_MIN + 2)));
        return client;
    }

    private void write(VolumeClient client, long block) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(BLOCK_BYTES).putInt(0, ++value);
        Records.write(client, block * BLOCK_BYTES, bytes, WriteFlag.NONE, random.nextInt(4));
    }

    private void flush(VolumeClient client) throws BlockException {
        if (random.nextBoolean() || !client.flushNow()) {
            client.flush();
        }
    }

    /// Sends writes, discards and flushes, each given by its initial, and returns what the primary has received.
    private String send(VolumeClient client, String requests) throws BlockException {
        received.clear();
        for (int index = 0; index < requests.length(); index++) {
            switch (requests.charAt(index)) {
                case 'w' -> write(client, 1 + value % (BLOCKS - 1));
                case 'd' -> client.discard(0, BLOCK_BYTES);
                default -> flush(client);
            }
        }
        return String.join("", received);
    }

    @Test
    void the_pattern_stops_after_one_wasted_sync_and_starts_again() throws BlockException {
        VolumeClient client = committingClient();
        assertEquals("Wwwfwwfwwf", send(client, "wwwfwwfwwf"));
        assertTrue(send(client, "wf".repeat(30)).endsWith("WW"));
        assertEquals("WwfW", send(client, "wwfwf"), "a long pattern survives one exception");
        assertEquals("f", send(client, "f"));
    }

    @Test
    void only_the_flush_of_a_durable_write_completes_without_blocking() throws BlockException {
        VolumeClient client = committingClient();
        assertEquals("W", send(client, "w"));
        assertTrue(client.flushNow());
        assertEquals("Ww", send(client, "ww"));
        assertFalse(client.flushNow());
    }

    @Test
    void a_flush_blocks_after_the_route_of_its_durable_write_has_ended() throws BlockException {
        VolumeClient client = committingClient();
        assertEquals("W", send(client, "w"));
        host.volume().endRoute(primary);
        assertFalse(client.flushNow());
        changeRoute();
        assertFalse(client.flushNow());
        assertEquals("f", send(client, "f"));
    }

    @Test
    void a_flush_covers_the_write_of_another_connection() throws BlockException {
        VolumeClient client = committingClient();
        assertEquals("w", send(connect(), "w"));
        assertEquals("WfW", send(client, "wfwf"));
    }

    @Test
    void connections_whose_commits_overlap_all_reach_the_pattern() throws BlockException {
        List<VolumeClient> clients = List.of(connect(), connect(), connect());
        String last = "";
        for (int round = 0; round < 3 * (CommitPattern.COMMITS_MIN + 3); round++) {
            last = send(clients.get(round % 3), "fw");
        }
        assertEquals("W", last);
    }

    @Test
    void a_commit_costs_one_sync_beside_a_connection_that_does_not_flush() throws BlockException {
        VolumeClient client = committingClient();
        VolumeClient bulk = connect();
        for (int round = 0; round < 20; round++) {
            assertEquals("ww", send(bulk, "ww"));
            assertEquals(round == 0 ? "Wf" : "wf", send(client, "wf"));
        }
    }

    @Test
    void a_commit_with_a_discard_costs_one_sync() throws BlockException {
        assertEquals("wf".repeat(20), send(connect(), "wdf".repeat(20)));
    }

    @Test
    void a_failed_sync_fails_the_write_and_the_flushes_after_it() throws BlockException {
        VolumeClient client = committingClient();
        primary.failsSyncs = true;
        assertThrows(BlockException.class, () -> send(client, "w"));
        assertThrows(BlockException.class, client::flush);
        assertEquals("w", send(client, "w"));
        assertThrows(BlockException.class, client::flush);
    }

    /// During a failover to a checkpoint in volatile buffers, only a flush waits until the disk is consistent.
    @Test
    void flushes_reach_a_new_primary_until_one_has_succeeded() throws Exception {
        VolumeClient client = committingClient();
        changeRoute();
        primary.flushes.acquire();
        try (ExecutorService threads = Executors.newCachedThreadPool()) {
            try {
                for (int waiting : List.of(1, 2)) {
                    Future<String> commit = threads.submit(() -> send(client, "wf"));
                    Cluster.until(() -> commit.isDone() || primary.flushes.getQueueLength() == waiting);
                    assertFalse(commit.isDone());
                }
            } finally {
                primary.flushes.release();
            }
        }
        assertEquals("W", send(client, "wf"));
    }

    @Test
    void the_drive_has_every_write_that_a_successful_flush_covers() throws BlockException {
        int localFlushes = 0;
        for (int history = 0; history < Rounds.of(200); history++) {
            localFlushes += runHistory();
            cutPower();
            // The read finds a loss, which does not concern later connections.
            connect().read(0, ByteBuffer.allocate(BLOCK_BYTES));
        }
        assertTrue(localFlushes > 1000, "only " + localFlushes + " flushes were answered locally");
    }

    /// Runs three connections through faults, and returns the number of flushes that reached no primary.
    private int runHistory() throws BlockException {
        List<VolumeClient> clients = List.of(connect(), connect(), connect());
        Identity first = identity;
        boolean[] hasWritten = new boolean[clients.size()];
        int[] acknowledged = new int[BLOCKS];
        int localFlushes = 0;
        for (int move = 0; move < 300; move++) {
            injectFault();
            int index = Math.max(0, random.nextInt(-5, clients.size()));
            hasWritten[index] ^= random.nextInt(100) > 0;
            received.clear();
            try {
                if (hasWritten[index]) {
                    int block = random.nextInt(BLOCKS);
                    write(clients.get(index), block);
                    acknowledged[block] = value;
                } else {
                    flush(clients.get(index));
                    localFlushes += received.isEmpty() ? 1 : 0;
                    assertOnDrive(acknowledged);
                }
            } catch (BlockException e) {
                assertTrue(primary.failsSyncs || !identity.equals(first), e::toString);
            }
        }
        return localFlushes;
    }

    private void injectFault() throws BlockException {
        primary.failsSyncs &= random.nextInt(4) > 0;
        switch (random.nextInt(300)) {
            case 0 -> cutPower();
            case 1 -> primary.crashes = true;
            case 2, 3, 4 -> primary.failsSyncs = true;
            case 5, 6, 7 -> changeRoute();
            default -> {}
        }
    }

    /// A block may also hold a later write that has failed.
    private void assertOnDrive(int[] acknowledged) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        drive.read(0, bytes);
        for (int block = 0; block < BLOCKS; block++) {
            assertTrue(bytes.getInt(block * BLOCK_BYTES) >= acknowledged[block], "a flushed write is not durable");
        }
    }
}
