package dev.lockstep.it.runner;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.it.runner.Rotation.Entry;
import dev.lockstep.it.runner.Rotation.Status;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RotationTest {
    private static final List<TestClass> CLASSES = Stream.of("AIT", "BIT", "CTest", "NewTest")
            .map(it -> new TestClass(Path.of("it"), it))
            .toList();

    private Path file;

    @BeforeEach
    void write(@TempDir Path directory) throws IOException {
        file = Files.writeString(directory.resolve("runs.txt"), """
            passed 2020-01-03T00:00:00Z cc+ 1 10 5 AIT
            failed 2020-01-04T00:00:00Z dd  1 20 5 BIT
            passed 2020-01-02T00:00:00Z bb  1 30 5 CTest batch=1
            flaky  2020-01-01T00:00:00Z aa  1 30 5 CTest batch=2
            failed 2020-01-01T00:00:00Z aa  1 30 5 DeletedTest
            """);
    }

    @Test
    void what_failed_runs_first_and_then_what_has_waited_longest() throws IOException {
        assertEquals(List.of("BIT", "NewTest", "CTest batch=2", "CTest batch=1", "AIT"), names(queue().stream()));
    }

    @Test
    void only_a_failed_entry_keeps_its_seed() throws IOException {
        Plan plan = new Plan(CLASSES, new Rotation(file, CLASSES), Map.of("lockstep.seed", "9"));
        assertEquals(
                List.of("1", "9", "9", "9", "9"),
                plan.soak(queue()).stream()
                        .map(it -> it.properties().get("lockstep.seed"))
                        .toList());
    }

    @Test
    void an_entry_is_overdue_unless_it_ran_on_a_recent_commit() throws IOException {
        assertEquals(
                List.of("NewTest", "CTest batch=2"),
                names(queue().stream().filter(it -> it.isOverdue(List.of("dd00", "cc00", "bb00")))));
    }

    @Test
    void a_result_is_stored_at_once_and_a_failure_keeps_the_cost() throws IOException {
        Rotation rotation = new Rotation(file, CLASSES);
        rotation.record(Selection.of(CLASSES.get(0)), result(false), "ee", "7");
        rotation.record(Selection.of(CLASSES.get(1)), result(true), "ee", "7");
        Entry first = queue().getFirst();
        Entry last = queue().getLast();
        assertEquals(new Entry(Status.FAILED, first.time(), "ee", "7", 10, 5, Selection.of(CLASSES.get(0))), first);
        assertEquals(new Entry(Status.PASSED, last.time(), "ee", "7", 3, 2, Selection.of(CLASSES.get(1))), last);
        assertEquals(rotation.queue(), queue());
    }

    @Test
    void a_merge_conflict_is_reported_with_its_line() throws IOException {
        Files.writeString(file, "\uFEFF# comment\r\n\r\n<<<<<<< HEAD\r\n");
        Exception e = assertThrows(IllegalArgumentException.class, this::queue);
        assertTrue(e.getMessage().contains("line 3 of " + file), e::toString);
    }

    private Result result(boolean passed) {
        return new Result(
                new Job.Step("", "", List.of()),
                file,
                passed,
                List.of(new Result.Outcome(Result.Verdict.PASSED, "", "", 0, "")),
                List.of(),
                2.5,
                1.5);
    }

    private List<Entry> queue() throws IOException {
        return new Rotation(file, CLASSES).queue();
    }

    private static List<String> names(Stream<Entry> entries) {
        return entries.map(it -> it.selection().toString()).toList();
    }
}
