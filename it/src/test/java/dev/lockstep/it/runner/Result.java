package dev.lockstep.it.runner;

import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;

/// The result of a job.
///
/// @param completed whether the process ran to its end and exited with status 0, which a test JVM does even if tests
/// fail
/// @param repeated the time-outs of the classes that were repeated, whose other outcomes are those of the second run
record Result(
        Job job,
        Path log,
        boolean completed,
        List<Outcome> outcomes,
        List<Outcome> repeated,
        double seconds,
        double cpuSeconds) {
    enum Verdict {
        PASSED,
        FAILED,
        TIMED_OUT,
        SKIPPED
    }

    /// The outcome of a test, or the failure of a class's set-up or tear-down, for which `method` is empty.
    record Outcome(Verdict verdict, String type, String method, long millis, String detail) {
        /// Parses a line that `TestJvm` has written.
        static Outcome parse(String line) {
            String[] fields = line.split("\t", 5);
            return new Outcome(
                    Verdict.valueOf(fields[0]),
                    fields[1],
                    fields[2],
                    Long.parseLong(fields[3]),
                    fields[4].replace('\f', '\n'));
        }
    }

    /// A skipped test has proved nothing, so it fails its job.
    boolean passed() {
        return completed && outcomes.stream().allMatch(it -> it.verdict == Verdict.PASSED);
    }

    /// Returns the classes whose only failures are time-outs.
    List<String> timedOutClasses() {
        return classesWith(Verdict.TIMED_OUT)
                .filter(type -> completed && classesWith(Verdict.FAILED).noneMatch(type::equals))
                .toList();
    }

    /// Returns this result with the outcomes of one class replaced by those of its second run.
    Result withRepetition(String type, Result second) {
        return new Result(
                job,
                second.passed() ? log : second.log,
                completed && second.completed,
                Stream.concat(outcomes.stream().filter(it -> !it.type.equals(type)), second.outcomes.stream())
                        .toList(),
                Stream.concat(
                                repeated.stream(),
                                outcomes.stream().filter(it -> it.type.equals(type) && it.verdict == Verdict.TIMED_OUT))
                        .toList(),
                seconds + second.seconds,
                cpuSeconds + second.cpuSeconds);
    }

    private Stream<String> classesWith(Verdict verdict) {
        return outcomes.stream()
                .filter(it -> it.verdict == verdict)
                .map(Outcome::type)
                .distinct();
    }
}
