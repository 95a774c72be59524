package dev.lockstep.it.runner;

import static java.util.stream.Collectors.toSet;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Finds the test classes that do more in the soak than in the default tier.
///
/// These are the system tests, whose program then has the shipped JVM options, and the unit tests that use a marker,
/// directly or through other test sources. Only simple names are compared, which can select too much but not too
/// little.
final class SoakFilter {
    /// The annotations that exclude a test from the default tier, and the sources of seeds, iterations and cases.
    private static final List<String> MARKERS =
            List.of("Slow", "NeedsPeers", "NeedsRoot", "SoakOnly", "SoakSource", "Seeds", "Rounds");

    private static final Pattern TYPE_NAME = Pattern.compile("\\b[A-Z]\\w+");

    private SoakFilter() {}

    static List<TestClass> select(List<TestClass> classes) throws IOException {
        Map<String, Set<String>> users = new HashMap<>();
        for (Path module : classes.stream().map(TestClass::module).collect(toSet())) {
            try (Stream<Path> files = Files.walk(module.resolve(TestClass.SOURCES))) {
                for (Path file :
                        files.filter(it -> it.toString().endsWith(".java")).toList()) {
                    String user = file.getFileName().toString().replace(".java", "");
                    typeNamesIn(file)
                            .forEach(name -> users.computeIfAbsent(name, _ -> new HashSet<>())
                                    .add(user));
                }
            }
        }
        Set<String> reached = new HashSet<>();
        Deque<String> pending = new ArrayDeque<>(MARKERS);
        while (!pending.isEmpty()) {
            String name = pending.remove();
            if (reached.add(name)) {
                pending.addAll(users.getOrDefault(name, Set.of()));
            }
        }
        return classes.stream()
                .filter(it -> it.isSystemTest() || reached.contains(it.simpleName()))
                .toList();
    }

    private static Set<String> typeNamesIn(Path source) throws IOException {
        return Files.readAllLines(source).stream()
                .filter(line -> !line.stripLeading().startsWith("//"))
                .flatMap(line -> TYPE_NAME.matcher(line).results())
                .map(MatchResult::group)
                .collect(toSet());
    }
}
