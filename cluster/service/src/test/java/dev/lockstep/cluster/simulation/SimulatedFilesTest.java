package dev.lockstep.cluster.simulation;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Repository.Access;
import dev.lockstep.backup.RepositoryBusyException;
import dev.lockstep.backup.Restorer;
import dev.lockstep.backup.Retention;
import dev.lockstep.backup.RetentionPolicy;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SimulatedFilesTest {
    private static final int SIZE = 1 << 20;
    private static final int CHANGED_BYTES = 64 << 10;

    private static Repository open(Path directory, Access access) throws IOException {
        return Repository.open(Location.parse(directory.toString(), null), access, null);
    }

    private static ByteBuffer content(BlockDevice device) throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(SIZE);
        device.read(0, bytes);
        return bytes.flip();
    }

    /// Changes one range of a disk, and backs it up, incrementally after the first time.
    private static void backUp(Path directory, BlockDevice disk, int number) throws IOException, InterruptedException {
        byte[] data = new byte[CHANGED_BYTES];
        Simulator.current().random().nextBytes(data);
        Extent changed = Extent.of((long) number * CHANGED_BYTES, CHANGED_BYTES, Extent.Kind.DATA);
        disk.write(changed.offset(), ByteBuffer.wrap(data), WriteFlag.NONE);
        SnapshotBackup.Disk source = new SnapshotBackup.Disk(
                "vm",
                "vm",
                "vm",
                disk,
                "s" + (number - 1),
                from -> from < changed.end() ? List.of(changed) : List.of());
        try (Repository repository = open(directory, Access.CREATE)) {
            var _ = new SnapshotBackup("s" + number, Time.now(), List.of(source), Map.of(), false)
                    .writeTo(repository, Simulator.current()::log);
        }
    }

    private static List<String> history(Path directory) {
        List<String> trace = new ArrayList<>();
        Simulator.run(1, trace::add, () -> {
            BlockDevice disk = new MemoryDevice(SIZE);
            for (int number = 1; number <= 3; number++) {
                backUp(directory, disk, number);
                Time.sleep(Duration.ofDays(1));
            }
            try (Repository repository = open(directory, Access.PRUNE)) {
                new Pruner(repository, _ -> true, Simulator.current()::log)
                        .prune(new RetentionPolicy(new Retention(0, 0, 2, 0, 0), ZoneOffset.UTC, List.of()));
                List<Manifest.Backup> kept = repository.manifest().backups();
                assertEquals(
                        List.of(2, 3), kept.stream().map(Manifest.Backup::id).toList());
                BlockDevice restored = new MemoryDevice(SIZE);
                Restorer.restore(repository, kept.getLast().disks().getFirst(), restored, false, _ -> {});
                assertEquals(content(disk), content(restored));
            }
            // Each step of the simulator advances its clock.
            Simulator.current().log("ended at " + Time.nanos());
        });
        return trace;
    }

    @Test
    void backups_are_pruned_and_restored_in_the_same_steps_each_time(@TempDir Path directory) {
        assertEquals(history(directory.resolve("one")), history(directory.resolve("two")));
    }

    @Test
    void a_killed_process_releases_its_repository(@TempDir Path directory) {
        Simulator.run(1, _ -> {}, () -> {
            SimulatedProcess writer = Simulator.current().process("writer");
            writer.start("backup", () -> {
                try (Repository _ = open(directory, Access.CREATE)) {
                    Time.sleep(Time.UNLIMITED);
                }
            });
            Time.sleep(Duration.ofSeconds(1));
            assertThrows(RepositoryBusyException.class, () -> open(directory, Access.WRITE));
            writer.kill();
            backUp(directory, new MemoryDevice(SIZE), 1);
        });
    }

    @Test
    void a_repository_can_be_full_slow_or_hung(@TempDir Path directory) {
        Simulator.run(1, _ -> {}, () -> {
            SimulatedFileServer server = SimulatedFiles.install().server(directory);
            BlockDevice disk = new MemoryDevice(SIZE);
            backUp(directory, disk, 1);
            server.setCondition(SimulatedFileServer.Condition.FULL);
            assertThrows(IOException.class, () -> backUp(directory, disk, 2));
            server.setCondition(SimulatedFileServer.Condition.SLOW);
            Task<?> backup = Task.run("backup", () -> backUp(directory, disk, 2));
            assertFalse(backup.join(Duration.ofSeconds(3)));
            server.setCondition(SimulatedFileServer.Condition.HUNG);
            assertFalse(backup.join(Duration.ofDays(1)));
            server.setCondition(SimulatedFileServer.Condition.WORKING);
            var _ = backup.await();
        });
    }
}
