package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.repagent.Message.HistoryReq;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Message.Welcome;
import dev.lockstep.repagent.Position;
import java.io.IOException;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.Map;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class VolumeHistoryTest {
    private static final UUID GENERATION = new UUID(1, 2);
    private static final int MIB = 1 << 20;

    private final SendQueue outgoing = new SendQueue(InstantSource.system(), MIB);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private Volume open(String name, int bytes) throws IOException {
        return new Volume(name, new Gate(new MemoryDevice(bytes)), directory.resolve("log"), () -> {});
    }

    /// Reopens a grown disk, and requests one sample that differs and two that are out of range.
    private HistoryRes reopen(String name) throws IOException {
        Volume volume = open(name, 8 * MIB);
        HistoryRes reply = volume.history.answer(new HistoryReq(name, Map.of(0L, 1, -512L, 1, Long.MAX_VALUE, 1)));
        volume.closeLog();
        return reply;
    }

    @Test
    void the_position_and_an_outside_write_are_remembered_for_one_volume() throws IOException {
        Volume volume = open("V1", MIB);
        volume.history.join(new Welcome(1, GENERATION, 10, false, 3, 4), outgoing);
        volume.history.acknowledge(20);
        volume.history.checkpoint(outgoing);
        volume.history.markModified();
        volume.closeLog();

        assertEquals(new HistoryRes("V1", GENERATION, new Position(3, 4, 20), 0, 1, 1, 1), reopen("V1"));
        assertNotEquals(3, reopen("V2").position().history());
    }

    @Test
    void a_hub_without_tokens_that_has_lost_writes_gets_everything() throws IOException {
        Volume volume = open("V1", MIB);
        volume.history.join(new Welcome(1, GENERATION, 10, false), outgoing);
        volume.stale.clear();
        volume.history.join(new Welcome(1, GENERATION, 20, false), outgoing);
        assertEquals(0, volume.staleBytes());
        volume.history.join(new Welcome(1, GENERATION, 19, false), outgoing);
        assertEquals(MIB, volume.staleBytes());
        volume.closeLog();
    }
}
