package dev.lockstep.control;

import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.control.GraphHistory.Step;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.IntPredicate;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that random graph changes under client load terminate and lose no data or requests.
///
/// `-Dlockstep.proof.seconds=3600` runs the test for an hour. A failing sequence is shrunk by removing each step
/// without which the failure still reproduces within a few attempts.
@Slow
class RandomGraphTest {

    private static final int STEPS = 25;

    /// How many times a shortened sequence must pass before the removed steps count as necessary.
    private static final int ATTEMPTS = 3;

    private static final Duration STUCK = Duration.ofMinutes(1);
    private static final Duration SHORTENING = Duration.ofMinutes(2);

    @TempDir
    private Path directory;

    private int runs;

    @Test
    void random_graph_changes_lose_no_data() throws Exception {
        long seed = Seeds.next("random graph");
        Random random = new Random(seed);
        IntPredicate more = Rounds.atLeast(6);
        for (int round = 0; more.test(round); round++) {
            List<Step> kinds = List.of(Step.values());
            List<Step> steps =
                    random.ints(STEPS, 0, kinds.size()).mapToObj(kinds::get).toList();
            long load = random.nextLong();
            String failure = run(steps, load);
            if (!failure.isEmpty()) {
                fail("-Dlockstep.seed=%d: %s".formatted(seed, shorten(steps, load, failure)));
            }
        }
    }

    private String shorten(List<Step> steps, long load, String failure) throws Exception {
        long end = System.nanoTime() + SHORTENING.toNanos();
        List<Step> needed = steps;
        String message = failure;
        for (int part = steps.size() / 2; part > 0; part /= 2) {
            for (int from = 0; from < needed.size() && System.nanoTime() < end; ) {
                List<Step> fewer = new ArrayList<>(needed);
                fewer.subList(from, Math.min(from + part, fewer.size())).clear();
                String again = "";
                for (int attempt = 0; attempt < ATTEMPTS && again.isEmpty(); attempt++) {
                    again = run(fewer, load);
                }
                if (again.isEmpty()) {
                    from += part;
                } else {
                    needed = fewer;
                    message = again;
                }
            }
        }
        return message;
    }

    private String run(List<Step> steps, long load) throws Exception {
        Path location = Files.createDirectory(directory.resolve("" + runs++));
        CompletableFuture<String> outcome = new CompletableFuture<>();
        Thread thread = Thread.ofPlatform().daemon().start(() -> outcome.complete(outcome(location, steps, load)));
        try {
            return outcome.get(STUCK.toSeconds(), TimeUnit.SECONDS);
        } catch (TimeoutException _) {
            StringWriter stack = new StringWriter();
            Exception where = new Exception("it is stuck in " + steps);
            where.setStackTrace(thread.getStackTrace());
            where.printStackTrace(new PrintWriter(stack));
            return stack.toString();
        } catch (ExecutionException e) {
            throw new AssertionError(e);
        }
    }

    private static String outcome(Path location, List<Step> steps, long load) {
        try (GraphHistory history = new GraphHistory(location)) {
            return history.run(steps, new Random(load));
        } catch (IOException | InterruptedException | RuntimeException e) {
            return "the end failed: " + e;
        }
    }
}
