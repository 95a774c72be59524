package dev.lockstep.it.runner;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.it.runner.Result.Outcome;
import dev.lockstep.it.runner.Result.Verdict;
import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;

class ReportTest {
    @Test
    void the_summary_has_the_message_and_the_line_of_each_failure() {
        String trace = """
                AssertionError: two failures
                \thistory 3 lost a write
                \tat org.junit.Assertions.fail(Assertions.java:1)
                \tat a.DiskTest.reads(DiskTest.java:7)
                """;
        List<Outcome> outcomes = List.of(
                new Outcome(Verdict.PASSED, "a.DiskTest", "writes", 1, ""),
                new Outcome(Verdict.FAILED, "a.DiskTest", "reads", 1, trace));
        Result result =
                new Result(new Job.Step("a", "unit", List.of()), Path.of("log"), true, outcomes, List.of(), 1, 1);
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        new Report(new PrintStream(out, true, UTF_8), List.of(result)).printFailureSummary();
        assertEquals("""
                FAILED: a.DiskTest#reads: AssertionError: two failures history 3 lost a write
                  at a.DiskTest.reads(DiskTest.java:7)
                """, out.toString(UTF_8));
    }
}
