package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.ENDING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/// Runs cases one at a time, and collects their failures. It writes a line for each case to the file `cases`, and keeps
/// the commands, requests and log of each failed one.
final class CaseRunner {
    private static final int CASE_LIMIT_MINUTES = 3;

    /// A full disk fails a request in about 25 % of its cases, so fewer cases could stay below 10 % by chance.
    private static final int CASES_FOR_RATE_MIN = 50;

    private final Path logs;
    private final List<String> failures = new ArrayList<>();

    /// For each ending with a fault, whether a guest's request has failed in each of its cases.
    private final Map<String, List<Boolean>> faults = new TreeMap<>();

    private int count;

    CaseRunner() throws IOException {
        logs = Files.createTempDirectory(Path.of("target").toAbsolutePath(), "combinations-");
    }

    /// Runs a case, which must pass, or be refused if a rule is given.
    void run(Case chosen, @Nullable Rule refusal) throws Exception {
        run(chosen, refusal, new CrashPoint(Integer.getInteger("lockstep.step", 0)));
    }

    void run(Case chosen, @Nullable Rule refusal, CrashPoint crash) throws Exception {
        Path log = logs.resolve(++count + ".log");
        // The name is short, because images record the names of their backing files in little space.
        Path directory = Files.createTempDirectory(Path.of("/dev/shm"), "c");
        if (count % 20 == 0) {
            // Otherwise the serial collector lets the models of earlier cases fill the maximum heap.
            System.gc();
        }
        long start = System.nanoTime();
        PrintStream out = System.out;
        PrintStream err = System.err;
        Optional<String> failure;
        try (PrintStream transcript = new PrintStream(log.toFile(), UTF_8)) {
            System.setOut(transcript);
            System.setErr(transcript);
            Scenario scenario = new Scenario(chosen, directory, crash);
            failure = judge(scenario, refusal);
            if (refusal == null && chosen.is(ENDING, "full-disk", "failed-flush")) {
                faults.computeIfAbsent(chosen.get(ENDING), _ -> new ArrayList<>())
                        .add(scenario.hasFaultReachedGuest);
            }
        } finally {
            System.setOut(out);
            System.setErr(err);
        }
        String line = "%s %d (%d ms) -Dlockstep.seed=%d -Dlockstep.case=%s%s%n%s"
                .formatted(
                        failure.isEmpty() ? "passed" : "FAILED",
                        count,
                        TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - start),
                        Seeds.get(),
                        chosen,
                        crash,
                        failure.map(it ->
                                        "    " + it.replace(directory + "/", "").replace('\n', ' ') + "\n")
                                .orElse(""));
        Files.writeString(logs.resolve("cases"), line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        if (failure.isEmpty()) {
            Files.delete(log);
        } else {
            failures.add(line);
        }
    }

    /// A case may need no space, but each kind of fault must fail a request, and in a long run in 10 % of its cases.
    void assertFaultsOccurred() {
        faults.forEach((ending, cases) -> {
            int failed = Collections.frequency(cases, true);
            String result = "%s has failed requests in %d of %d cases".formatted(ending, failed, cases.size());
            System.out.println(result);
            assertTrue(cases.size() < 8 || failed > 0, result);
            assertTrue(cases.size() < CASES_FOR_RATE_MIN || failed >= cases.size() / 10, result);
        });
    }

    void assertAllPassed() {
        assertTrue(
                count > 0 && failures.isEmpty(),
                "%d of %d cases have failed; logs in %s%n%s"
                        .formatted(failures.size(), count, logs, String.join("", failures)));
    }

    private static Optional<String> judge(Scenario scenario, @Nullable Rule refusal) throws InterruptedException {
        FutureTask<Boolean> task = new FutureTask<>(() -> {
            try (scenario) {
                scenario.run();
            }
            return true;
        });
        Thread thread = Thread.ofPlatform().daemon().name("case").start(task);
        // A run that is terminated must not leave mounts and loop devices.
        Thread hook = Thread.ofPlatform().unstarted(scenario::releaseStorage);
        Runtime.getRuntime().addShutdownHook(hook);
        try {
            Boolean _ = task.get(CASE_LIMIT_MINUTES, TimeUnit.MINUTES);
            return Optional.ofNullable(refusal).map(it -> "not refused, despite the rule: " + it.reason());
        } catch (ExecutionException e) {
            e.getCause().printStackTrace(System.err);
            boolean expected = refusal != null
                    && e.getCause() instanceof IOException error
                    && Pattern.compile(refusal.message())
                            .matcher(error.toString())
                            .find();
            return expected ? Optional.empty() : Optional.of(scenario.step() + ": " + e.getCause());
        } catch (TimeoutException _) {
            String place = Arrays.toString(thread.getStackTrace());
            thread.interrupt();
            scenario.releaseStorage();
            return Optional.of(scenario.step() + ": hangs in " + place);
        } finally {
            Runtime.getRuntime().removeShutdownHook(hook);
        }
    }
}
