package dev.lockstep.colo.resync;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.replication.Peers;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class SparseResyncTest implements PairListener {
    private static final int SIZE = 16 << 20;
    private static final int BLOCK = 4096;

    @Override
    public void peerFailed(AttachedPeer peer, Failure failure) {
        fail(failure.cause());
    }

    @Override
    public void localFailed(Failure failure) {
        fail(failure.cause());
    }

    @Test
    void scattered_blocks_cost_one_query_and_stale_data_beside_them_is_zeroed() throws BlockException {
        Random random = new Random(Seeds.get());
        AtomicInteger queries = new AtomicInteger();
        try (FileDevice local = FileDevice.inMemory("local", SIZE);
                FileDevice remote = FileDevice.inMemory("remote", SIZE)) {
            PairDevice pair = Peers.device(local, this);
            for (int cluster = 0; cluster < 200; cluster += 2) {
                int offset = cluster * OutOfSyncTracker.CLUSTER_BYTES + (1 + random.nextInt(14)) * BLOCK;
                pair.write(offset, ByteBuffer.wrap(BlockDeviceContract.randomBytes(random, BLOCK)), WriteFlag.NONE);
            }
            remote.write(0, ByteBuffer.wrap(BlockDeviceContract.randomBytes(random, BLOCK)), WriteFlag.NONE);
            AttachedPeer replica = Peers.attach(pair, new FilterDevice(remote) {
                @Override
                public List<Extent> extents(long offset, long length) throws BlockException {
                    queries.incrementAndGet();
                    return super.extents(offset, length);
                }
            });
            ResyncTask resync = new ResyncTask(pair, replica, Optional.empty());
            resync.run();

            assertEquals(2, queries.get(), "one for the map, one before the stale block is zeroed");
            assertEquals(resync.totalBytes(), resync.doneBytes());
            assertEquals(100 * BLOCK, remote.allocatedBytes());
            assertArrayEquals(DiskModel.read(local, 0, SIZE), DiskModel.read(remote, 0, SIZE));
        }
    }
}
