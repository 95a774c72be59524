package dev.lockstep.it.runner;

import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.abort;

import dev.lockstep.block.Slow;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Runs sample tests in real JVMs.
@Slow
class SchedulerTest {
    @TempDir
    Path module;

    private Scheduler scheduler;

    /// Its working directory is the temporary module.
    static class Sample {
        @Test
        void times_out_once() throws Exception {
            Path runs = Files.writeString(Path.of("runs"), "x", CREATE, APPEND);
            if (Files.size(runs) == 1) {
                throw new TimeoutException("the first run is late");
            }
        }

        @Test
        void times_out() throws TimeoutException {
            throw new TimeoutException();
        }

        @ParameterizedTest
        @ValueSource(strings = {"right", "wrong"})
        void reads(String data) {
            assertEquals("right", data);
        }

        @Test
        void skips() {
            abort("no peer");
        }

        @Test
        void exits() {
            Runtime.getRuntime().halt(0);
        }
    }

    static class GuestIT {
        @Test
        void is_alone() throws IOException {
            assertTrue(Files.exists(Path.of("runs")));
            Files.createFile(Path.of("guest"));
        }
    }

    @BeforeEach
    void build() throws IOException {
        Files.createDirectory(module.resolve("target"));
        Files.writeString(module.resolve(Job.Tests.CLASS_PATH), System.getProperty("java.class.path"));
        scheduler = new Scheduler(module, 3, Duration.ofMinutes(5), _ -> {});
    }

    @Test
    void one_run_reports_every_failure_and_repeats_only_a_time_out() throws Exception {
        List<Result> results = run(
                job("reads+times_out"),
                job("exits"),
                job("skips"),
                job("times_out_once"),
                new Job.Step("lint", Plan.CHECKS, List.of("sh", "-c", "echo a finding; exit 1")));
        assertEquals(
                List.of(job("times_out_once")),
                results.stream().filter(Result::passed).map(Result::job).toList());
        assertEquals(1, results.stream().filter(it -> !it.repeated().isEmpty()).count());

        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        Report report = new Report(new PrintStream(printed), results);
        report.printFailures();
        report.printTotals("Sample", 0, 0);
        String text = printed.toString(StandardCharsets.UTF_8);
        List.of(
                        "but was: <wrong>",
                        "REPEATED",
                        "the first run is late",
                        "no peer",
                        "a finding",
                        "2 passed, 4 failed, 1 skipped")
                .forEach(it -> assertTrue(text.contains(it), text));
        assertEquals(
                List.of("it.runner.SchedulerTest$Sample#renamed"),
                report.missing(job("read*+renamed").selections()));
    }

    @Test
    void at_most_three_classes_are_repeated_and_each_only_once() throws Exception {
        List<Result> results = run(job("times_out"), job("times_out"), job("times_out"), job("times_out"));
        assertEquals(
                List.of(1, 1, 1, 0),
                results.stream().map(it -> it.repeated().size()).toList());
        assertFalse(results.stream().anyMatch(Result::passed));
    }

    @Test
    void an_isolated_class_starts_after_the_earlier_jobs_and_ends_before_the_later_ones() throws Exception {
        Path source = module.resolve("src/test/java/" + GuestIT.class.getName().replace('.', '/') + ".java");
        Files.createDirectories(source.getParent());
        Files.writeString(source, "\n@Isolated");
        Job guest =
                new Job.Tests("", List.of(Selection.of(new TestClass(module, GuestIT.class.getName()))), Map.of(), 0);
        List<Result> results =
                run(job("times_out_once"), guest, new Job.Step("later", "", List.of("test", "-e", module + "/guest")));
        assertEquals(
                List.of(true, true, true), results.stream().map(Result::passed).toList());
    }

    @Test
    void a_job_receives_its_properties_and_is_measured() throws Exception {
        Result result = run(new Job.Tests("", job("reads").selections(), Map.of("lockstep.cases", "right"), 0))
                .getFirst();
        assertTrue(result.passed());
        assertEquals(1, result.outcomes().size());
        assertTrue(result.cpuSeconds() > 0);
    }

    @Test
    void the_job_of_a_nested_module_is_named_by_its_path() throws Exception {
        Path nested = Path.of("colo/pair").toAbsolutePath();
        List<Selection> two =
                List.of(Selection.of(new TestClass(nested, "ATest")), Selection.of(new TestClass(nested, "BTest")));
        String name = new Job.Tests(Plan.UNIT, two, Map.of(), 0).name();
        assertEquals("colo/pair (unit)", name);
        assertEquals(
                module.resolve("001-colo-pair.log"),
                run(new Job.Step(name, "", List.of("true"))).getFirst().log());
    }

    @Test
    void a_job_that_hangs_is_killed_and_fails() throws Exception {
        scheduler = new Scheduler(module, 3, Duration.ofSeconds(2), _ -> {});
        Result result = run(new Job.Step("hung", "", List.of("sleep", "600"))).getFirst();
        assertFalse(result.passed());
        assertTrue(Files.readString(result.log()).contains("killed after 2 s"));
    }

    private Job.Tests job(String methods) {
        return new Job.Tests(
                "",
                Selection.parse("*#" + methods, List.of(new TestClass(module, Sample.class.getName()))),
                Map.of(),
                0);
    }

    private List<Result> run(Job... jobs) throws Exception {
        scheduler.startAll(List.of(jobs));
        return scheduler.finish();
    }
}
