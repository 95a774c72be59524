package dev.lockstep.it.runner;

import static java.util.Comparator.comparingInt;

import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;

/// The entries of the soak, and their division into shards. Not thread-safe.
///
/// The long entries are the lines of `it/durations.txt`, and their shards depend only on that file. Each other class is
/// a short entry, whose shard depends only on its name. A new short test therefore moves no other.
final class Soak {
    /// The mean durations of the classes that take less than a minute.
    private static final int SYSTEM_TEST_SECONDS = 25;

    private static final int UNIT_TEST_SECONDS = 12;

    /// The tests of one JVM, and their expected duration.
    record Entry(Selection selection, int seconds, boolean runsAlone) {
        Entry(Selection selection, int seconds) {
            this(selection, seconds, selection.type().runsAlone());
        }

        /// Returns the seconds of the scheduler's places that the entry occupies.
        int load() {
            return runsAlone ? seconds * Scheduler.PARALLEL_CLASSES : seconds;
        }
    }

    /// One of `count` shards, numbered from 1.
    record Shard(int number, int count) {
        /// Gives shards of about 20 minutes on two cores.
        static final int USUAL_COUNT = 16;

        /// Parses `I/N` or `I`. After the last of the usual shards, `I` continues with the first.
        static Shard parse(String text) {
            String[] numbers = text.split("/", 2);
            int count = numbers.length == 2 ? Integer.parseInt(numbers[1]) : USUAL_COUNT;
            return new Shard((Integer.parseInt(numbers[0]) - 1) % count + 1, count);
        }

        @Override
        public String toString() {
            return number + "/" + count;
        }
    }

    private final List<TestClass> classes;

    /// The long entries, from the greatest load.
    private final List<Entry> listed = new ArrayList<>();

    /// Empty until its first use, because it takes all test sources to compute, and only the soak needs it.
    private List<Entry> unlisted = List.of();

    /// Reads the durations. A line whose class does not exist is ignored, so that it does not stop other tests.
    Soak(Path durations, List<TestClass> classes) throws IOException {
        this.classes = classes;
        ListFile.read(durations, line -> {
            String[] words = line.split("\\s+", 2);
            if (words.length != 2 || !words[0].matches("\\d+")) {
                throw new IllegalArgumentException("expected SECONDS CLASS in a UTF-8 file");
            }
            Selection.parse(words[1], classes).forEach(it -> listed.add(new Entry(it, Integer.parseInt(words[0]))));
        });
        listed.sort(comparingInt(Entry::load).reversed());
    }

    /// Returns all entries, from the longest.
    List<Entry> entries() throws IOException {
        return entries(new Shard(1, 1));
    }

    /// Returns the entries of one shard, from the longest.
    List<Entry> entries(Shard shard) throws IOException {
        List<List<Entry>> shards =
                Stream.<List<Entry>>generate(ArrayList::new).limit(shard.count).toList();
        for (Entry entry : listed) {
            Collections.min(shards, comparingInt(Soak::load)).add(entry);
        }
        for (Entry entry : unlisted()) {
            shards.get(Math.floorMod(entry.selection.type().name().hashCode(), shard.count))
                    .add(entry);
        }
        return shards.get(shard.number - 1).stream()
                .sorted(comparingInt(Entry::seconds).reversed())
                .toList();
    }

    /// Returns the expected seconds of all batches of a class.
    int seconds(TestClass type) {
        return listed.stream()
                .filter(it -> it.selection.type().equals(type))
                .mapToInt(Entry::seconds)
                .reduce(Integer::sum)
                .orElse(type.isSystemTest() ? SYSTEM_TEST_SECONDS : UNIT_TEST_SECONDS);
    }

    /// Returns the seconds that the scheduler is expected to need for the given entries.
    static int duration(List<Entry> entries) {
        List<Entry> sharing = entries.stream().filter(it -> !it.runsAlone).toList();
        int longest = sharing.stream().mapToInt(Entry::seconds).max().orElse(0);
        int alone = entries.stream()
                .filter(Entry::runsAlone)
                .mapToInt(Entry::seconds)
                .sum();
        return alone + Math.max(longest, load(sharing) / Scheduler.PARALLEL_CLASSES);
    }

    private static int load(List<Entry> entries) {
        return entries.stream().mapToInt(Entry::load).sum();
    }

    private List<Entry> unlisted() throws IOException {
        if (unlisted.isEmpty()) {
            unlisted = SoakFilter.select(classes).stream()
                    .filter(type ->
                            listed.stream().noneMatch(it -> it.selection.type().equals(type)))
                    .map(type -> new Entry(Selection.of(type), seconds(type)))
                    .toList();
        }
        return unlisted;
    }
}
