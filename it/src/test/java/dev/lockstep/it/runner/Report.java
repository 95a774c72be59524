package dev.lockstep.it.runner;

import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.summingLong;

import dev.lockstep.it.runner.Result.Outcome;
import dev.lockstep.it.runner.Result.Verdict;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// Prints the results of a run.
record Report(PrintStream out, List<Result> results) {
    private static final int DETAIL_LINES = 60;
    private static final int SUMMARY_CHARACTERS = 500;

    static String progress(Result result) {
        return "%-6s %4.0f s, CPU %4.0f s  %s%s%s"
                .formatted(
                        result.passed() ? "ok" : "FAILED",
                        result.seconds(),
                        result.cpuSeconds(),
                        result.job().name(),
                        result.job() instanceof Job.Tests
                                ? ", tests: " + result.outcomes().size()
                                : "",
                        result.repeated().isEmpty() ? "" : ", repeated after a time-out");
    }

    /// Prints each failure and each repeated time-out.
    void printFailures() throws IOException {
        for (Result result : results) {
            result.repeated().forEach(it -> printOutcome("REPEATED after a time-out", it, result));
            result.outcomes().stream()
                    .filter(it -> it.verdict() != Verdict.PASSED)
                    .forEach(it -> printOutcome(it.verdict().name().replace('_', ' '), it, result));
            if (!result.completed()) {
                out.printf("%nFAILED: %s, whose log is %s%n", result.job().name(), result.log());
                List<String> log = new String(Files.readAllBytes(result.log()), StandardCharsets.UTF_8)
                        .lines()
                        .toList();
                List<String> errors = log.stream()
                        .filter(it -> it.matches("\\[(ERROR|WARNING)].*"))
                        .toList();
                (errors.isEmpty() ? log.subList(Math.max(0, log.size() - DETAIL_LINES), log.size()) : errors)
                        .forEach(out::println);
            }
        }
        out.println();
    }

    private void printOutcome(String title, Outcome outcome, Result result) {
        out.printf("%n%s: %s %s%n", title, outcome.type(), outcome.method());
        outcome.detail().lines().limit(DETAIL_LINES).forEach(line -> out.println("  " + line));
        if (outcome.verdict() != Verdict.SKIPPED && result.job() instanceof Job.Tests tests) {
            out.println("  Log: " + result.log());
            out.printf(
                    "  Repeat: ./verify '-Dtest=%s'%s%n",
                    tests.only(outcome.type()).selections().stream()
                            .map(Selection::tests)
                            .collect(joining(",")),
                    tests.properties().entrySet().stream()
                            .map(it -> " '-D" + it + "'")
                            .collect(joining()));
        }
    }

    /// Returns the methods of one parsed selection that have run in none of its classes.
    List<String> missing(List<Selection> selections) {
        List<String> types = selections.stream().map(it -> it.type().name()).toList();
        Selection first = selections.getFirst();
        List<String> run = new ArrayList<>();
        for (Result result : results) {
            if (result.job() instanceof Job.Tests tests
                    && tests.selections().getFirst().properties().equals(first.properties())) {
                result.outcomes().stream()
                        .filter(it -> types.contains(it.type()))
                        .forEach(it -> run.add(it.method()));
            }
        }
        return first.methods().stream()
                .filter(method -> run.stream().noneMatch(it -> it.matches(Selection.toRegex(method))))
                .map(method -> new Selection(first.type(), List.of(method), first.properties()).toString())
                .toList();
    }

    /// Prints the CPU time of each group beside its recorded cost. A slow machine fails nothing, so an excess of the
    /// budget is only reported.
    void printCosts(GateList list, double machineCpuSeconds) {
        out.printf("%-20s %6s %6s%n", "CPU seconds", "used", "listed");
        double rest = machineCpuSeconds;
        for (String group : list.groups().keySet()) {
            double used = results.stream()
                    .filter(it -> it.job().group().equals(group))
                    .mapToDouble(Result::cpuSeconds)
                    .sum();
            out.printf("%-20s %6.0f %6d%n", group, used, list.cost(group));
            rest -= used;
        }
        out.printf("%-20s %6.0f%n", "other processes", Math.max(0, rest));
        out.printf(
                "%-20s %6.0f %6d  %s the budget of %d%n%n",
                "total",
                machineCpuSeconds,
                list.cost(),
                machineCpuSeconds > GateList.BUDGET ? "over" : "within",
                GateList.BUDGET);
    }

    /// Writes the seconds of each test method, from the longest.
    void writeDurations(Path file) throws IOException {
        Files.write(
                file,
                outcomes()
                        .collect(groupingBy(it -> it.type() + "#" + it.method(), summingLong(Outcome::millis)))
                        .entrySet()
                        .stream()
                        .sorted(Map.Entry.<String, Long>comparingByValue().reversed())
                        .map(it -> "%.1f %s".formatted(it.getValue() / 1e3, it.getKey()))
                        .toList());
    }

    /// Prints the name and the beginning of the message of each failure, for a reader who has only the output's end.
    void printFailureSummary() {
        outcomes().filter(it -> it.verdict() != Verdict.PASSED).forEach(it -> {
            String message = it.detail()
                    .lines()
                    .takeWhile(line -> !line.startsWith("\tat "))
                    .map(String::strip)
                    .collect(joining(" "));
            out.printf(
                    "%s: %s#%s: %s%n",
                    it.verdict().name().replace('_', ' '),
                    it.type(),
                    it.method(),
                    message.substring(0, Math.min(message.length(), SUMMARY_CHARACTERS)));
            it.detail()
                    .lines()
                    .filter(line -> line.contains("at " + it.type() + "."))
                    .findFirst()
                    .ifPresent(line -> out.println("  " + line.strip()));
        });
    }

    /// Prints the totals. A step that has failed counts as a failed test, and so does each of `otherFailures`.
    void printTotals(String title, long seconds, int otherFailures) {
        out.printf(
                "%s, %d classes in %d s%n",
                title, outcomes().map(Outcome::type).distinct().count(), seconds);
        long failed = count(Verdict.FAILED)
                + count(Verdict.TIMED_OUT)
                + otherFailures
                + results.stream().filter(it -> !it.completed()).count();
        out.printf("%d passed, %d failed, %d skipped%n", count(Verdict.PASSED), failed, count(Verdict.SKIPPED));
    }

    private long count(Verdict verdict) {
        return outcomes().filter(it -> it.verdict() == verdict).count();
    }

    private Stream<Outcome> outcomes() {
        return results.stream().flatMap(it -> it.outcomes().stream());
    }
}
