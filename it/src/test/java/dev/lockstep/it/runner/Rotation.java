package dev.lockstep.it.runner;

import static java.util.Comparator.comparing;
import static java.util.Comparator.comparingInt;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.toMap;
import static java.util.stream.Collectors.toSet;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/// The last run of each entry of the soak, as stored in `it/runs.txt`. Not thread-safe.
///
/// A class that the file lacks is an entry that has never run. The entries of deleted classes are dropped.
final class Rotation {
    /// An entry is overdue if it has not run on one of this many latest commits.
    static final int OVERDUE_COMMITS = 200;

    private static final String COLUMNS = "result, time, commit, seed, seconds, CPU seconds, tests";
    private static final String HEADER = """
        # The last run of each test class in `./verify --next` or `--soak`, which rewrite this file. See docs/testing.md.
        # The seconds of an entry that has never run are an estimate. A + marks a commit with uncommitted changes.
        # %s
        """.formatted(COLUMNS);
    private static final String NONE = "-";

    enum Status {
        NEVER,
        FAILED,
        /// Timed out, and passed when it was repeated alone.
        FLAKY,
        PASSED
    }

    record Entry(
            Status status, Instant time, String commit, String seed, int seconds, int cpuSeconds, Selection selection) {
        boolean isOverdue(List<String> latestCommits) {
            String prefix = commit.replace("+", "");
            return latestCommits.stream().noneMatch(it -> it.startsWith(prefix));
        }

        private String toLine() {
            return String.format(
                    Locale.ROOT,
                    "%-6s %-20s %-9s %10s %4d %4d %s\n",
                    status.name().toLowerCase(Locale.ROOT),
                    status == Status.NEVER ? NONE : time,
                    commit,
                    seed,
                    seconds,
                    cpuSeconds,
                    selection);
        }
    }

    private final Path file;
    private final Map<String, Entry> entries = new TreeMap<>();

    Rotation(Path file, List<TestClass> classes) throws IOException {
        this.file = file;
        ListFile.read(file, line -> {
            String[] words = line.split("\\s+", 7);
            if (words.length != 7) {
                throw new IllegalArgumentException("expected these columns in a UTF-8 file: " + COLUMNS);
            }
            Status status = Status.valueOf(words[0].toUpperCase(Locale.ROOT));
            Instant time = status == Status.NEVER ? Instant.EPOCH : Instant.parse(words[1]);
            for (Selection selection : Selection.parse(words[6], classes)) {
                put(new Entry(
                        status,
                        time,
                        words[2],
                        words[3],
                        Integer.parseInt(words[4]),
                        Integer.parseInt(words[5]),
                        selection));
            }
        });
        Set<TestClass> listed =
                entries.values().stream().map(it -> it.selection.type()).collect(toSet());
        for (TestClass type : classes) {
            if (!listed.contains(type)) {
                put(new Entry(
                        Status.NEVER, Instant.EPOCH, NONE, NONE, type.isSystemTest() ? 60 : 10, 0, Selection.of(type)));
            }
        }
    }

    /// Returns the failed entries, and then the others from the one that has waited longest. Of those that have never
    /// run, the system tests are first, because the gate has most unit tests.
    List<Entry> queue() {
        return entries.values().stream()
                .sorted(comparing((Entry it) -> it.status != Status.FAILED)
                        .thenComparing(Entry::time)
                        .thenComparing(it -> !it.selection.type().isSystemTest())
                        .thenComparingInt(Entry::seconds))
                .toList();
    }

    /// Returns one of several parts of about equal duration, counted from 1. The parts depend only on the file.
    List<Entry> part(int number, int parts) {
        List<Integer> totals = new ArrayList<>(Collections.nCopies(parts, 0));
        List<Entry> part = new ArrayList<>();
        Map<Entry, Integer> loads = entries.values().stream().collect(toMap(it -> it, Rotation::load));
        for (Entry entry : entries.values().stream()
                .sorted(comparingInt(it -> -loads.get(it)))
                .toList()) {
            int shortest = totals.indexOf(Collections.min(totals));
            totals.set(shortest, totals.get(shortest) + loads.get(entry));
            if (shortest == number - 1) {
                part.add(entry);
            }
        }
        return part;
    }

    /// Returns the seconds for which an entry keeps other classes from running.
    static int load(Entry entry) {
        return entry.seconds * (entry.selection.type().runsAlone() ? Scheduler.PARALLEL_CLASSES : 1);
    }

    /// Returns the seconds of all entries of a class.
    int seconds(TestClass type) {
        return entries.values().stream()
                .filter(it -> it.selection.type().equals(type))
                .mapToInt(Entry::seconds)
                .sum();
    }

    /// Stores an entry's result, and replaces the file atomically. An entry without a test has failed.
    void record(Selection selection, Result result, String commit, String seed) {
        Status status = !result.passed() || result.outcomes().isEmpty()
                ? Status.FAILED
                : result.repeated().isEmpty() ? Status.PASSED : Status.FLAKY;
        Entry last = entries.get(selection.toString());
        // A failure ends a class early or late, so it does not show the cost.
        boolean measured = status == Status.PASSED || last == null;
        put(new Entry(
                status,
                Instant.now().truncatedTo(ChronoUnit.SECONDS),
                commit,
                seed,
                measured ? (int) Math.ceil(result.seconds()) : last.seconds,
                measured ? (int) Math.ceil(result.cpuSeconds()) : last.cpuSeconds,
                selection));
        try {
            Path next = file.resolveSibling(file.getFileName() + ".new");
            Files.writeString(next, entries.values().stream().map(Entry::toLine).collect(joining("", HEADER, "")));
            Files.move(next, file, StandardCopyOption.ATOMIC_MOVE);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private void put(Entry entry) {
        entries.put(entry.selection.toString(), entry);
    }
}
