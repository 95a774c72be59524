package dev.lockstep.it.runner;

import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.SequencedMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The contents of `it/gate.txt`, whose header describes the format.
///
/// @param groups the CPU seconds of each group's jobs that no line lists, such as the build
record GateList(SequencedMap<String, Integer> groups, List<Line> lines) {
    /// The CPU seconds of two cores in 30 minutes, at 92 % use.
    static final int BUDGET = 3300;

    private static final Pattern GROUP = Pattern.compile("\\[(\\S+)](?:\\s+(\\d+))?");
    private static final Pattern TEST = Pattern.compile("(\\d+)\\s+(.*)");

    /// The tests of one line, and their CPU seconds. The cost is 0 if the default tier has them.
    record Line(String group, int cost, List<Selection> selections) {}

    static GateList read(Path file, List<TestClass> classes) throws IOException {
        GateList list = new GateList(new LinkedHashMap<>(), new ArrayList<>());
        List<String> untested = new ArrayList<>();
        ListFile.read(file, line -> {
            Matcher group = GROUP.matcher(line);
            Matcher test = TEST.matcher(line);
            if (group.matches()) {
                requireNone(untested);
                list.groups.putLast(group.group(1), group.group(2) == null ? 0 : Integer.parseInt(group.group(2)));
            } else if (list.groups.isEmpty()) {
                throw new IllegalArgumentException("expected [GROUP] in a UTF-8 file");
            } else if (test.matches()) {
                list.lines.add(new Line(
                        list.groups.lastEntry().getKey(),
                        Integer.parseInt(test.group(1)),
                        Selection.parseExisting(test.group(2), classes)));
                untested.clear();
            } else if (line.endsWith(".")) {
                requireNone(untested);
                untested.add(line);
            } else {
                throw new IllegalArgumentException(
                        "expected a test after its cost, or a promise that ends with a full stop");
            }
        });
        requireNone(untested);
        return list;
    }

    private static void requireNone(List<String> untested) {
        if (!untested.isEmpty()) {
            throw new IllegalArgumentException(
                    "the gate's promise \"%s\" has no test. Add one below it.".formatted(untested.getFirst()));
        }
    }

    /// Returns the recorded CPU seconds of the whole gate.
    int cost() {
        return groups.keySet().stream().mapToInt(this::cost).sum();
    }

    /// Returns the recorded CPU seconds of a group.
    int cost(String group) {
        return groups.getOrDefault(group, 0)
                + lines.stream()
                        .filter(it -> it.group.equals(group))
                        .mapToInt(Line::cost)
                        .sum();
    }
}
