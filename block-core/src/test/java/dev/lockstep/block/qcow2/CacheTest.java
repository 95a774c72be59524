package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

@NeedsPeers
class CacheTest {
    private static final int SIZE = 2 << 20;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    /// Each slice of a table maps 32 KiB here, and the smallest cache has eight.
    @Test
    void one_request_may_change_more_tables_than_the_cache_holds() throws Exception {
        ImageSpec spec = ImageSpec.of("cluster_size=512", SIZE);
        Path image = directory.resolve("image.qcow2");
        spec.create(image);
        byte[] bytes = BlockDeviceContract.randomBytes(new Random(1), SIZE);
        try (OpenImage opened = OpenImage.open(spec, image, false)) {
            Gate gate = opened.gate();
            assertTimeoutPreemptively(
                    Duration.ofMinutes(1), () -> gate.write(0, ByteBuffer.wrap(bytes), WriteFlag.NONE));
            assertArrayEquals(bytes, DiskModel.read(gate, 0, SIZE));
            assertTimeoutPreemptively(Duration.ofMinutes(1), () -> gate.zero(0, SIZE, WriteFlag.UNMAP));
            assertArrayEquals(new byte[SIZE], DiskModel.read(gate, 0, SIZE));
        }
        Peer.checkClean("closed", image);
    }

    /// A commit would write back the before-images of a COLO secondary, which the next checkpoint discards.
    @Test
    void writes_to_all_tables_force_no_commit_while_the_cache_has_room() throws Exception {
        int size = 1 << 30;
        ImageSpec spec = ImageSpec.of("cluster_size=65536", size);
        Path image = directory.resolve("image.qcow2");
        spec.create(image);
        try (FileDevice file = FileDevice.open(FileOptions.of(image));
                OpenImage opened = OpenImage.open(spec, new Gate(file), null, image, Qcow2Options.DEFAULTS)) {
            opened.gate().flush();
            for (long offset = 0; offset < size; offset += 16 << 20) {
                opened.gate().write(offset, ByteBuffer.allocate(512), WriteFlag.NONE);
            }
            assertTrue(opened.device().emptiesInMemory());
        }
        Peer.checkClean("closed", image);
    }
}
