package dev.lockstep.it.runner;

import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.toSet;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.runner.Soak.Entry;
import dev.lockstep.it.runner.Soak.Shard;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks `it/gate.txt`, `it/durations.txt` and the options of `./verify`.
class TiersTest {
    private static final Path ROOT = Path.of("..").toAbsolutePath().normalize();
    private static final Pattern TEST = Pattern.compile("\n +@(Test|ParameterizedTest|RepeatedTest|TestFactory)\\b");
    private static final Pattern TEST_METHOD = Pattern.compile(TEST.pattern() + "(?s:.*?)void (\\w+)");
    private static final Path DURATIONS = ROOT.resolve("it/durations.txt");

    private static List<TestClass> classes;
    private static Soak soak;

    @BeforeAll
    static void read() throws IOException {
        classes = TestClass.findAll(ROOT);
        soak = new Soak(DURATIONS, classes);
    }

    @Test
    void the_tests_of_the_gate_fit_into_its_budget() throws IOException {
        int cost = GateList.read(ROOT.resolve("it/gate.txt"), classes).cost();
        assertTrue(
                cost <= GateList.BUDGET,
                "The gate costs %d of %d s. Leave a test to the soak.".formatted(cost, GateList.BUDGET));
    }

    /// The soak would lose the duration and the batches of a class that was moved or renamed.
    @Test
    void each_duration_names_a_class() throws IOException {
        ListFile.read(DURATIONS, line -> Selection.parseExisting(line.split("\\s+", 2)[1], classes));
    }

    @Test
    void the_batches_of_a_class_have_all_its_methods() throws IOException {
        Map<TestClass, List<Selection>> batches =
                soak.entries().stream().map(Entry::selection).collect(groupingBy(Selection::type));
        for (TestClass type : batches.keySet()) {
            String selected = batches.get(type).stream()
                    .flatMap(it -> it.methods().stream())
                    .map(Selection::toRegex)
                    .collect(joining("|"));
            TEST_METHOD
                    .matcher(Files.readString(type.source()))
                    .results()
                    .forEach(it -> assertTrue(it.group(2).matches(selected), type.name() + "#" + it.group(2)));
        }
    }

    @ParameterizedTest
    @CsvSource({
        "A promise., has no test",
        "1 GoneIT, no test class matches",
        "PairIT, after its cost",
        "1 PairIT cases, NAME=VALUE"
    })
    void a_faulty_line_of_the_gate_is_rejected(String line, String cause, @TempDir Path directory) throws IOException {
        Path file = Files.writeString(directory.resolve("gate.txt"), "[pair]\n" + line);
        Exception e = assertThrows(IllegalArgumentException.class, () -> GateList.read(file, classes));
        assertTrue(e.getMessage().contains(cause), e::toString);
    }

    @Test
    void the_full_tiers_select_every_class() {
        Plan plan = new Plan(classes, soak, Map.of());
        for (List<Job.Tests> jobs : List.of(plan.defaultTier(), plan.all())) {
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

    @ParameterizedTest
    @CsvSource({"Slow", "NeedsPeers", "NeedsRoot", "SoakOnly", "SoakSource", "Seeds", "Rounds"})
    void the_soak_omits_only_what_the_default_tier_has_run(String marker, @TempDir Path module) throws IOException {
        Path sources = Files.createDirectories(module.resolve(TestClass.SOURCES));
        Files.writeString(sources.resolve("Fixture.java"), marker);
        Files.writeString(sources.resolve("Contract.java"), "new Fixture()");
        Files.writeString(sources.resolve("DirectTest.java"), "@" + marker);
        Files.writeString(sources.resolve("HeirTest.java"), "extends Contract");
        Files.writeString(sources.resolve("PlainIT.java"), "");
        Files.writeString(sources.resolve("PlainTest.java"), "/// Unlike [DirectTest].");
        List<TestClass> samples = Stream.of("DirectTest", "HeirTest", "PlainIT", "PlainTest")
                .map(it -> new TestClass(module, it))
                .toList();
        assertEquals(
                List.of("PlainIT", "DirectTest", "HeirTest"),
                new Soak(Files.createFile(module.resolve("durations.txt")), samples)
                        .entries().stream().map(it -> it.selection().toString()).toList());
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 7, Shard.USUAL_COUNT})
    void each_entry_of_the_soak_is_in_exactly_one_shard(int count) throws IOException {
        List<Entry> sharded = new ArrayList<>();
        for (int number = 1; number <= count; number++) {
            sharded.addAll(soak.entries(new Shard(number, count)));
        }
        assertEquals(soak.entries().size(), sharded.size());
        assertEquals(Set.copyOf(soak.entries()), Set.copyOf(sharded));
    }

    @Test
    void a_shard_takes_less_than_half_an_hour() throws IOException {
        for (int number = 1; number <= Shard.USUAL_COUNT; number++) {
            int seconds = Soak.duration(soak.entries(new Shard(number, Shard.USUAL_COUNT)));
            assertTrue(
                    seconds < 30 * 60,
                    "Shard %d takes %d s. Divide a class into batches, or add a shard.".formatted(number, seconds));
        }
    }

    @Test
    void a_short_test_moves_no_other_to_another_shard() throws IOException {
        TestClass added =
                Selection.parseExisting("EndToEndIT", classes).getFirst().type();
        assertFalse(Files.readString(DURATIONS).contains(added.shortName()));
        Soak before = new Soak(
                DURATIONS, classes.stream().filter(it -> !it.equals(added)).toList());
        for (int number = 1; number <= Shard.USUAL_COUNT; number++) {
            Shard shard = new Shard(number, Shard.USUAL_COUNT);
            assertEquals(
                    before.entries(shard),
                    soak.entries(shard).stream()
                            .filter(it -> !it.selection().type().equals(added))
                            .toList());
        }
    }

    @ParameterizedTest
    @CsvSource({"3/10, 3/10", "1, 1/16", "16, 16/16", "17, 1/16", "500, 4/16"})
    void a_number_alone_counts_through_the_usual_shards(String option, String shard) {
        assertEquals(shard, Shard.parse(option).toString());
    }

    @ParameterizedTest
    @CsvSource({
        "--soak --shard 0/8, takes I or I/N",
        "--soak --shard=9/8, takes I or I/N",
        "--soak --shard, takes I or I/N",
        "--shard 1/8, Pass --soak",
        "--soak --shard 1/8 -Dtest=TiersTest, cannot be combined",
        "--gate --list, Pass --soak",
        "--soak --list --changed, cannot be combined",
        "--gate --all, different tiers",
        "--gate --changed, chooses its own tests",
        "--gate -DexcludedGroups=root, chooses its own tests"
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
