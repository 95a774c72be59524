package dev.lockstep.colo.replication;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumCache;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.integrity.BlockRecovery;
import dev.lockstep.colo.integrity.LocalCopy;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class BlockResendTest {
    private static final int SIZE = 2 * BLOCK_BYTES;

    private static final class NoFailures implements PairListener {
        @Override
        public void peerFailed(AttachedPeer peer, Failure failure) {
            fail(failure.toString());
        }

        @Override
        public void localFailed(Failure failure) {
            fail(failure.toString());
        }
    }

    @Test
    void a_resend_skips_the_bad_blocks_of_the_primary_without_a_search(@TempDir Path directory) throws IOException {
        Gate image = new Gate(new MemoryDevice(SIZE));
        ByteBuffer content = ByteBuffer.allocate(SIZE).put(BLOCK_BYTES, (byte) 1);
        try (FileDevice file = FileDevice.open(FileOptions.of(Files.createFile(directory.resolve("crc"))));
                ChecksumDevice checksums = ChecksumDevice.open(image, new Gate(file), ChecksumCache.SHARED)) {
            checksums.adopt(0, SIZE);
            Gate disk = new Gate(checksums);
            disk.write(0, content.duplicate(), WriteFlag.NONE);
            image.write(0, ByteBuffer.wrap(new byte[] {9}), WriteFlag.NONE);
            assertThrows(BlockException.class, () -> disk.read(0, ByteBuffer.allocate(SIZE)));
            checksums.repairFrom(wanted -> fail("searched for " + wanted), _ -> {});

            Gate target = new Gate(new MemoryDevice(SIZE));
            AttachedPeer peer = new AttachedPeer(new Nonce(1, 1), "b", target);
            peer.exports = _ -> target;
            LocalDisk local = new LocalDisk(
                    disk, disk, new OutOfSyncTracker(SIZE, null), Optional.empty(), () -> Optional.of(checksums));
            new BlockRecovery(new LocalCopy(local, List::of, new NoFailures()), peer).resend(0, SIZE);

            ByteBuffer received = ByteBuffer.allocate(SIZE);
            target.read(0, received.duplicate());
            assertEquals(content, received);
        }
    }
}
