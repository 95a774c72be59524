package dev.lockstep.repagent.history;

import static org.junit.jupiter.api.Assertions.assertAll;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.repagent.site.DirectoryCopy;
import dev.lockstep.repagent.site.HubSite;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/// Runs [HubHistory]s. `-Dlockstep.hubHistories=N` sets their number, and `-Dlockstep.seed=N` the first one's seed.
class HubHistoryTest {
    /// A history mostly waits for its clock.
    private static final int CONCURRENT = 3;

    private static final int MOVES = Integer.getInteger("lockstep.hubMoves", Rounds.isSoak() ? 6 : 2);

    private final long seed = Seeds.next("HubHistoryTest");

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    void a_machine_survives_one_history() throws IOException {
        run(seed);
    }

    @Test
    @Slow
    @Timeout(value = 1, unit = TimeUnit.HOURS)
    void each_listed_point_reads_as_the_disks_once_were() {
        int histories = Rounds.of("lockstep.hubHistories", Rounds.isSoak() ? 100 : 23);
        List<Future<?>> results = new ArrayList<>();
        try (ExecutorService threads = Executors.newFixedThreadPool(CONCURRENT)) {
            LongStream.range(seed, seed + histories)
                    .forEach(next -> results.add(threads.submit(() -> {
                        run(next);
                        return true;
                    })));
        }
        assertAll(results.stream().map(result -> result::get));
    }

    private void run(long history) throws IOException {
        Path root = Files.createTempDirectory(directory, "");
        try (HubSite site = new HubSite(root)) {
            new HubHistory(history, site).run(MOVES);
        }
        DirectoryCopy.deleteFiles(root);
    }
}
