package dev.lockstep.repagent.history;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.repagent.site.DirectoryCopy;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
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
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Runs [HubHistory]s. `-Dlockstep.hubHistories=N` sets their number, and `-Dlockstep.seed=N` the first one's seed. To
/// repeat a failed history, also pass its number of moves as `-Dlockstep.hubMoves=N`.
///
/// Each move declares whether it permits a request for `hub accept`, and any other request fails the history. Two
/// controls plant a refusal and a loss, and each must break its own [Invariant].
class HubHistoryTest {
    /// A history mostly waits for its clock.
    private static final int CONCURRENT = 3;

    private interface Script {
        void run(HubHistory history) throws IOException;
    }

    private interface Fault {
        void plant(HubHistory history, Machine machine) throws IOException;
    }

    private final long seed = Seeds.next("HubHistoryTest");

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    @Timeout(value = 1, unit = TimeUnit.HOURS)
    void each_listed_point_reads_as_the_disks_once_were() {
        int moves = Integer.getInteger("lockstep.hubMoves", Rounds.isSoak() ? 6 : 2);
        run(Rounds.of("lockstep.hubHistories", Rounds.isSoak() ? 70 : 1), history -> history.run(moves));
    }

    @Test
    @Slow
    void the_machines_survive_every_kind_of_move() {
        int parts = 2 * CONCURRENT;
        run(parts, history -> history.runShare(seed, parts));
    }

    @Test
    @Slow
    void a_planted_refusal_breaks_its_invariant() throws IOException {
        assertBreaks(Invariant.CONSENT, (history, machine) -> {
            history.site.stopHub();
            Path tokens = history.site.directory().resolve(machine.name).resolve("source.json");
            Files.writeString(tokens, Files.readString(tokens).replaceAll("(\"token\" *: *)", "$19"));
            history.operator.startHub();
        });
    }

    @Test
    @Slow
    void a_planted_loss_breaks_its_invariant() throws IOException {
        assertBreaks(Invariant.POINT, (_, machine) -> {
            // The agent does not see this write, so the hub never receives it.
            ByteBuffer data = ByteBuffer.wrap(machine.bytes(Machine.DISK_BYTES));
            machine.source.disks.get("V1").open().write(0, data, WriteFlag.DURABLE);
            machine.recordState();
        });
    }

    /// The source host then has a state that it has never had before: the recovered data beside the later part.
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    @Slow
    void a_failback_from_an_older_point_leaves_a_later_disk_or_its_growth(boolean addsDisk) throws IOException {
        try (HubSite site = new HubSite(directory)) {
            HubHistory history = new HubHistory(0, site);
            history.run(new Moves.Move("later part", true, Moves.Consent.FORBIDDEN, machine -> {
                SourceHost source = machine.source;
                String older = machine.points.list().getLast();
                if (addsDisk) {
                    source.protect(machine.addDisk());
                } else {
                    source.run(() -> new Gate(source.guest("V1")).resize(2 * Machine.DISK_BYTES));
                    machine.recordState();
                    machine.write("V1", Machine.DISK_BYTES, machine.bytes(Contents.BLOCK_BYTES));
                }
                history.operator.protect(machine);
                source.kill();
                history.failovers.recoverAt(machine, older);
                history.random.setSeed(2);
                history.failovers.failBack(machine);
                assertSame(source, machine.source, "the seed must choose the old host");
            }));
        }
    }

    private void assertBreaks(Invariant invariant, Fault fault) throws IOException {
        try (HubSite site = new HubSite(directory)) {
            HubHistory history = new HubHistory(seed, site);
            var move = new Moves.Move("planted", true, Moves.Consent.FORBIDDEN, it -> fault.plant(history, it));
            String failure =
                    assertThrows(AssertionError.class, () -> history.run(move)).getMessage();
            assertTrue(failure.startsWith("history %d: %s: ".formatted(seed, invariant)), failure);
        }
    }

    private void run(int histories, Script script) {
        List<Future<?>> results = new ArrayList<>();
        try (ExecutorService threads = Executors.newFixedThreadPool(CONCURRENT)) {
            for (long next : LongStream.range(seed, seed + histories).toArray()) {
                results.add(threads.submit(() -> {
                    Path root = directory.resolve("h" + next);
                    try (HubSite site = new HubSite(root)) {
                        script.run(new HubHistory(next, site));
                    }
                    DirectoryCopy.deleteFiles(root);
                    return true;
                }));
            }
        }
        assertAll(results.stream().map(result -> result::get));
    }
}
