package dev.lockstep.colo.integrity;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.checksum.ChecksumCache;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import org.junit.jupiter.api.io.TempDir;

class ChecksumMarksTest extends TrackerContract {
    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    private ChecksumMarks marks;

    @Override
    protected BlockDevice track(Gate disk) throws Exception {
        var checksums = ChecksumDevice.open(disk, new Gate(new MemoryDevice(3 << 20)), new ChecksumCache(1));
        marks = new ChecksumMarks(checksums, directory.resolve("marks"));
        marks.start(_ -> {});
        return marks;
    }

    @Override
    protected boolean isTracked() throws Exception {
        Path copy =
                Files.copy(directory.resolve("marks"), directory.resolve("copy"), StandardCopyOption.REPLACE_EXISTING);
        try (WriteIntentFile stored = WriteIntentFile.open(copy, SIZE)) {
            return stored.nextMarked(0) == 0 && marks.needsTouch();
        }
    }

    @Override
    protected boolean marksDurably() {
        return true;
    }
}
