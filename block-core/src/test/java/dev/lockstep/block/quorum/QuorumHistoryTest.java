package dev.lockstep.block.quorum;

import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs [QuorumHistory]s. `-Dlockstep.quorumHistories=N` sets their number.
class QuorumHistoryTest {
    private final long seed = Seeds.next("QuorumHistoryTest");

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private boolean isLarge;

    @Test
    void no_acknowledged_write_is_lost() throws IOException {
        run(Rounds.of("lockstep.quorumHistories", Rounds.isSoak() ? 1000 : 8), true, false);
    }

    @Test
    @Slow
    void no_acknowledged_write_is_lost_when_drives_hang() throws IOException {
        run(Rounds.of(Rounds.isSoak() ? 20 : 2), true, true);
    }

    @Test
    @Slow
    void no_acknowledged_write_is_lost_while_children_are_compared() throws IOException {
        isLarge = true;
        run(Rounds.of("lockstep.quorumHistories", Rounds.isSoak() ? 20 : 2), true, false);
    }

    @Test
    @Slow
    void the_histories_fail_without_the_state() {
        assertThrows(AssertionError.class, () -> run(100, false, false));
    }

    private void run(int histories, boolean keepsState, boolean hangs) throws IOException {
        for (long next = seed; next < seed + histories; next++) {
            new QuorumHistory(next, Files.createDirectory(directory.resolve("h" + next)), keepsState, hangs, isLarge)
                    .run();
        }
    }
}
