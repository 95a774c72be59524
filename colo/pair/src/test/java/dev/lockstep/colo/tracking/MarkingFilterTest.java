package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.disk.IoGuard;
import java.nio.file.Path;
import java.util.UUID;

class MarkingFilterTest extends TrackerContract {
    private OutOfSyncTracker outOfSync;

    @Override
    protected BlockDevice track(Gate disk) throws Exception {
        WriteIntentFile file = WriteIntentFile.open(new MemoryDevice(WriteIntentFile.fileBytes(SIZE)), SIZE);
        file.settle(new UUID(1, 1));
        outOfSync = new OutOfSyncTracker(SIZE, new PairIntentLog(Path.of("unused"), file, IoGuard.NONE, SIZE));
        outOfSync.useMembers();
        return outOfSync.marking(disk);
    }

    @Override
    protected boolean isTracked() {
        return outOfSync.markedBytes() > 0;
    }

    @Override
    protected boolean marksDurably() {
        return true;
    }
}
