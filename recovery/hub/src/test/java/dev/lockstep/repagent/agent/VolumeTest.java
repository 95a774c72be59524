package dev.lockstep.repagent.agent;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.Slow;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.repagent.Protocol;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class VolumeTest {
    @TempDir
    private Path directory;

    @Test
    void a_declined_write_keeps_its_mark_and_becomes_stale_unless_it_is_repeated() throws Exception {
        Volume volume = new Volume("V1", new Gate(new MemoryDevice(1 << 20)), directory.resolve("log"), () -> {});
        SendQueue outgoing = new SendQueue(InstantSource.system(), SendQueue.LIMIT_BYTES);
        outgoing.exclusively(volume::endReturn);
        volume.declined.add(0, 512);
        volume.declined.add(Protocol.CLUSTER_BYTES, 512);
        volume.maintain(outgoing, false);
        volume.clearSyncedMarks(outgoing, true);
        assertEquals(0, volume.log.nextMarked(0));
        assertEquals(0, volume.staleBytes());

        volume.declined.remove(0, 512);
        volume.maintain(outgoing, false);
        assertEquals(1, volume.stale.nextSet(0));
        volume.closeLog();
    }

    @Slow
    @Test
    void a_snapshot_that_waits_for_a_hung_write_releases_the_other_volumes() throws Exception {
        Volume sound = new Volume("V1", new Gate(new MemoryDevice(1 << 20)), directory.resolve("1"), () -> {});
        Volume hung = new Volume("V2", new Gate(new MemoryDevice(1 << 20)), directory.resolve("2"), () -> {});
        SendQueue outgoing = new SendQueue(InstantSource.system(), SendQueue.LIMIT_BYTES);
        ResyncRounds rounds = new ResyncRounds(List.of(sound, hung), outgoing);
        Semaphore changes = new Semaphore(0);
        try (Hold _ = hung.ranges.exclusive(0, 512)) {
            Thread session = Thread.startVirtualThread(() -> rounds.whileDrained(changes::release));
            await().until(() -> session.getState() == Thread.State.WAITING);
            Objects.requireNonNull(sound.ranges.tryExclusive(0, 512)).close();
            assertEquals(0, changes.availablePermits());
        }
        changes.acquire();
        sound.closeLog();
        hung.closeLog();
    }

    /// Such a write may be durable on the replica before it is durable on the disk.
    @Test
    void the_log_keeps_the_mark_of_a_write_that_ends_while_the_disk_is_flushed() throws Exception {
        Deque<Hold> writing = new ArrayDeque<>();
        FilterDevice disk = new FilterDevice(new Gate(new MemoryDevice(Protocol.CLUSTER_BYTES))) {
            @Override
            public void flush() throws BlockException {
                writing.remove().close();
                super.flush();
            }
        };
        Volume volume = new Volume("V1", new Gate(disk), directory.resolve("log"), () -> {});
        SendQueue outgoing = new SendQueue(InstantSource.system(), SendQueue.LIMIT_BYTES);
        outgoing.exclusively(volume::endReturn);
        writing.add(volume.ranges.exclusive(0, 512));
        volume.log.mark(0, 512);
        volume.clearSyncedMarks(outgoing, true);
        assertEquals(0, volume.log.nextMarked(0));
        writing.forEach(Hold::close);

        writing.add(volume.ranges.exclusive(Protocol.CLUSTER_BYTES, 0));
        volume.clearSyncedMarks(outgoing, true);
        assertEquals(volume.log.regions(), volume.log.nextMarked(0));
        volume.closeLog();
    }
}
