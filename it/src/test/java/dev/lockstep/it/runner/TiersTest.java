package dev.lockstep.it.runner;

import static java.util.stream.Collectors.toSet;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.runner.Rotation.Entry;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Checks `it/gate.txt`, `it/runs.txt` and the options of `./verify`.
class TiersTest {
    private static final Path ROOT = Path.of("..").toAbsolutePath().normalize();
    private static final Pattern TEST = Pattern.compile("\n +@(Test|ParameterizedTest|RepeatedTest|TestFactory)\\b");

    /// Two cores for 30 minutes, at 92 % use.
    private static final int GATE_CPU_SECONDS = 3300;

    private static List<TestClass> classes;
    private static Rotation rotation;

    @BeforeAll
    static void read() throws IOException {
        classes = TestClass.findAll(ROOT);
        rotation = new Rotation(ROOT.resolve("it/runs.txt"), classes);
    }

    @Test
    void the_tests_of_the_gate_fit_into_its_budget() throws IOException {
        GateList list = GateList.read(ROOT.resolve("it/gate.txt"), classes);
        assertTrue(
                list.budgets().values().stream().mapToInt(it -> it).sum() <= GATE_CPU_SECONDS,
                list.budgets()::toString);
        list.budgets()
                .forEach((group, budget) -> assertTrue(
                        list.cost(group) <= budget,
                        "[%s] costs %d of %d s. Remove a test, or leave the new one to the rotation."
                                .formatted(group, list.cost(group), budget)));
    }

    /// The rotation would drop the results and the batches of a class that was moved or renamed.
    @Test
    void each_entry_of_the_rotation_names_a_class() throws IOException {
        ListFile.read(
                ROOT.resolve("it/runs.txt"),
                line -> assertTrue(
                        !Selection.parse(line.split("\\s+", 7)[6], classes).isEmpty(),
                        "Rename or remove this line of it/runs.txt: " + line));
    }

    @ParameterizedTest
    @CsvSource({
        "A promise., has no test",
        "1 GoneIT, no test class matches",
        "PairIT, after its cost",
        "1 PairIT cases, NAME=VALUE"
    })
    void a_faulty_line_of_the_gate_is_rejected(String line, String cause, @TempDir Path directory) throws IOException {
        Path file = Files.writeString(directory.resolve("gate.txt"), "[pair] 10\n" + line);
        Exception e = assertThrows(IllegalArgumentException.class, () -> GateList.read(file, classes));
        assertTrue(e.getMessage().contains(cause), e::toString);
    }

    @Test
    void the_full_tiers_select_every_class() {
        Plan plan = new Plan(classes, rotation, Map.of());
        for (List<Job.Tests> jobs : List.of(plan.defaultTier(), plan.all(), plan.soak(rotation.queue()))) {
            assertEquals(
                    Set.copyOf(classes),
                    jobs.stream()
                            .flatMap(it -> it.selections().stream())
                            .map(Selection::type)
                            .collect(toSet()));
        }
    }

    @Test
    void every_concrete_class_with_a_test_has_the_name_of_a_test() throws IOException {
        for (Path module : classes.stream().map(TestClass::module).collect(toSet())) {
            try (Stream<Path> files = Files.walk(module.resolve("src/test/java"))) {
                for (Path file : files.filter(Files::isRegularFile).toList()) {
                    String name = file.getFileName().toString().replace(".java", "");
                    String source = name.matches(".*(Test|IT)") ? "" : Files.readString(file);
                    assertTrue(
                            !TEST.matcher(source).find() || source.contains("abstract class " + name), file::toString);
                }
            }
        }
    }

    @Test
    void the_parts_of_the_soak_are_balanced_and_have_each_entry_once() {
        List<List<Entry>> parts = IntStream.rangeClosed(1, 10)
                .mapToObj(it -> rotation.part(it, 10))
                .toList();
        List<Entry> all = parts.stream().flatMap(List::stream).toList();
        assertEquals(rotation.queue().size(), all.size());
        assertEquals(Set.copyOf(rotation.queue()), Set.copyOf(all));
        List<Integer> loads = parts.stream()
                .map(part -> part.stream().mapToInt(Rotation::load).sum())
                .toList();
        // An entry cannot be divided, so the longest one may exceed the other parts.
        assertTrue(
                Collections.max(loads) <= Math.max(Rotation.load(all.getFirst()), 1.5 * Collections.min(loads)),
                loads::toString);
    }

    @ParameterizedTest
    @CsvSource({
        "--soak --shard 0/8, takes I/N",
        "--soak --shard=9/8, takes I/N",
        "--soak --shard, takes I/N",
        "--shard 1/8, Pass --soak",
        "--soak --shard 1/8 -Dtest=TiersTest, cannot be combined",
        "--next, takes a number of minutes",
        "--next=0, takes a number of minutes",
        "--gate --all, different tiers",
        "--gate --changed, chooses its own tests",
        "--next 5 -DexcludedGroups=root, chooses its own tests"
    })
    void verify_rejects_options_that_cannot_take_effect(String arguments, String cause) throws Exception {
        Process verify = new ProcessBuilder(("./verify " + arguments).split(" ", -1))
                .directory(ROOT.toFile())
                .start();
        String message = new String(verify.getErrorStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(1, verify.waitFor());
        assertTrue(message.contains(cause), message);
    }
}
