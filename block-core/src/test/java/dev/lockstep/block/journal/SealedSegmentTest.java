package dev.lockstep.block.journal;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SealedSegmentTest {
    private static final int SIZE = 4 * SnapshotHistory.CLUSTER;

    @Test
    void descriptors_are_bounded_and_closing_one_fails_no_reader(@TempDir(factory = MemoryTempDir.class) Path temp)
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
                await().until(() -> descriptors(temp, segment) == 0);

                List<SealedSegment> many = new ArrayList<>();
                while (many.size() < 2 * SealedSegment.OPEN_FILES_MAX) {
                    many.add(SealedSegment.open(history.device.journal.directory, segment.span()));
                    assertEquals(wanted, readFirstCluster(many.getLast()));
                }
                await().until(() -> descriptors(temp, segment) <= SealedSegment.OPEN_FILES_MAX);
                assertEquals(wanted, readFirstCluster(many.getFirst()));
                many.forEach(SealedSegment::closeFile);
                await().until(() -> descriptors(temp, segment) == 0);
            }
        }
    }

    private static int descriptors(Path temp, Segment segment) throws IOException {
        File file = temp.resolve("snapshots").resolve(segment.span().fileName()).toFile();
        int count = 0;
        for (File descriptor : Objects.requireNonNull(new File("/proc/self/fd").listFiles())) {
            count += file.equals(descriptor.getCanonicalFile()) ? 1 : 0;
        }
        return count;
    }

    private static ByteBuffer readFirstCluster(Segment segment) throws IOException {
        ByteBuffer data = ByteBuffer.allocate(SavedRun.CLUSTER_BYTES);
        segment.read(Objects.requireNonNull(segment.next(0)), 0, data);
        return data.flip();
    }
}
