package dev.lockstep.block.journal;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SealedSegmentTest {
    private static final int SIZE = 4 * SnapshotHistory.CLUSTER;

    @Test
    void closing_the_file_neither_fails_nor_interrupts_a_reader(@TempDir(factory = MemoryTempDir.class) Path temp)
            throws Exception {
        try (FileDevice image = FileDevice.create(FileOptions.of(temp.resolve("disk.raw")), SIZE)) {
            SnapshotHistory history = new SnapshotHistory(
                    new LocalDirectory(temp.resolve("snapshots")), image, _ -> {}, new Random(Seeds.get()));
            try (var _ = history.device) {
                history.write(0, SIZE);
                history.take("a");
                history.write(0, SIZE);
                history.take("b");
                SealedSegment segment =
                        (SealedSegment) history.device.journal.chain().files().getFirst();
                ByteBuffer wanted = readFirstCluster(segment);
                FutureTask<Boolean> reader = new FutureTask<>(() -> {
                    for (int round = 0; round < Rounds.of(5000); round++) {
                        assertEquals(wanted, readFirstCluster(segment));
                    }
                    return Thread.interrupted();
                });
                Thread.ofPlatform().start(reader);
                while (!reader.isDone()) {
                    segment.closeFile();
                }
                assertFalse(reader.get());
                segment.closeFile();
                Path file = temp.resolve("snapshots").resolve(segment.span().fileName());
                for (File descriptor : Objects.requireNonNull(new File("/proc/self/fd").listFiles())) {
                    assertNotEquals(file.toFile(), descriptor.getCanonicalFile());
                }
            }
        }
    }

    private static ByteBuffer readFirstCluster(Segment segment) throws IOException {
        ByteBuffer data = ByteBuffer.allocate(SavedRun.CLUSTER_BYTES);
        segment.read(Objects.requireNonNull(segment.next(0)), 0, data);
        return data.flip();
    }
}
