package dev.lockstep.colo.resync;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.disk.IoGuard;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.primary.MissingChecksums;
import dev.lockstep.colo.primary.Verification;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.Peers;
import dev.lockstep.colo.replication.Recorder;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairIntentLog;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.LongStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Counts the work on a volume of 10 TiB that holds a few scattered blocks.
class LargeVolumeTest {
    private static final long SIZE = 10L << 40;
    private static final int BLOCK = 4096;
    private static final int BLOCKS = 20;
    private static final int REQUESTS_MAX = 10 * BLOCKS;

    private final Random random = new Random(Seeds.get());
    private final List<Long> offsets = LongStream.range(0, BLOCKS)
            .mapToObj(index -> (index * (SIZE / BLOCKS / BLOCK) + random.nextInt(1 << 20)) * BLOCK)
            .toList();
    private final AtomicInteger requests = new AtomicInteger();
    private FileDevice local;
    private FileDevice remote;
    private OutOfSyncTracker marks;
    private PairDevice device;
    private AttachedPeer peer;

    @BeforeEach
    void create(@TempDir Path directory) throws IOException {
        local = FileDevice.inMemory("local", SIZE);
        remote = FileDevice.inMemory("remote", SIZE);
        marks = new OutOfSyncTracker(SIZE, PairIntentLog.open(directory.resolve("marks"), 0, IoGuard.NONE, SIZE));
        assertTrue(marks.rebase(Optional.of(new Nonce(1, 0))));
        Gate gate = new Gate(local);
        device = new PairDevice(new LocalDisk(gate, gate, marks, Optional.empty(), Optional::empty), new Recorder());
        peer = Peers.attach(device, new FilterDevice(remote) {
            @Override
            public List<Extent> extents(long offset, long length) throws BlockException {
                requests.incrementAndGet();
                return super.extents(offset, length);
            }

            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                requests.incrementAndGet();
                super.read(offset, target);
            }
        });
    }

    @AfterEach
    void close() throws IOException {
        marks.close();
        local.close();
        remote.close();
    }

    private void scatter(FileDevice disk) throws BlockException {
        for (long offset : offsets) {
            disk.write(offset, ByteBuffer.wrap(BlockDeviceContract.randomBytes(random, BLOCK)), WriteFlag.NONE);
        }
    }

    private void assertEqualWithFewRequests() throws BlockException {
        for (long offset : offsets) {
            assertArrayEquals(DiskModel.read(local, offset, BLOCK), DiskModel.read(remote, offset, BLOCK));
        }
        assertTrue(requests.get() <= REQUESTS_MAX, requests + " requests");
    }

    @Test
    void a_full_resync_of_a_pair_follows_the_data_and_clears_the_marks() throws BlockException {
        scatter(local);
        marks.tracking().invalidate();
        new ResyncTask(device, peer, Optional.empty()).run();
        assertEqualWithFewRequests();
        assertEquals(0, marks.markedBytes());
    }

    @Test
    void a_rebuild_of_a_member_follows_the_data() throws BlockException {
        scatter(local);
        marks.useMembers();
        new ResyncTask(device, peer, Optional.empty()).run();
        assertEqualWithFewRequests();
    }

    @Test
    void copying_back_after_a_crash_follows_the_data() throws BlockException {
        scatter(remote);
        marks.tracking().invalidate();
        new ResyncIo(device, peer).copyBack();
        assertEqualWithFewRequests();
    }

    @Test
    void a_verification_follows_the_data_of_every_copy() throws BlockException {
        scatter(remote);
        long repaired = 0;
        for (long at = 0; at < SIZE; ) {
            VerifyStep step = new Verification(
                            device,
                            new Gate(local),
                            List.of(peer),
                            Optional.of("a"),
                            VerifyRequest.preferring(at, peer.member),
                            new MissingChecksums())
                    .run();
            repaired += step.repairedBytes();
            at = step.verified().endBytes();
        }
        assertEquals(BLOCKS * BLOCK, repaired);
        assertEqualWithFewRequests();
    }

    /// A lock or a cluster bit for each of the 2.6 million regions would allocate over 100 MB.
    @Test
    void sweeps_handle_the_marks_in_runs() throws BlockException {
        marks.useMembers();
        var threads = (com.sun.management.ThreadMXBean) ManagementFactory.getThreadMXBean();
        long before = threads.getCurrentThreadAllocatedBytes();
        for (int sweep = 0; sweep < 3; sweep++) {
            assertEquals(SIZE, marks.markedBytes());
            marks.sweep();
        }
        long allocated = threads.getCurrentThreadAllocatedBytes() - before;
        assertEquals(0, marks.markedBytes());
        assertTrue(allocated < 16 << 20, allocated + " bytes");
    }
}
