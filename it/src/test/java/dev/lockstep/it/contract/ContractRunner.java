package dev.lockstep.it.contract;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.training.MemoryEtcd;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.it.contract.Cell.Kind;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Runs the selected cells in this JVM, many at a time because they mostly wait. It prints a line for each, and exits
/// with 1 if one has failed. The nodes log to standard error, under the name in the cell's line.
final class ContractRunner {
    private ContractRunner() {}

    /// Runs cells of the contract.
    ///
    /// @param arguments an empty directory in memory
    public static void main(String[] arguments) throws Exception {
        List<Cell> cells = select();
        boolean passed = !cells.isEmpty();
        try (MemoryEtcd etcd = new MemoryEtcd(null);
                ExecutorService threads = Executors.newFixedThreadPool(12)) {
            List<Future<Boolean>> results = new ArrayList<>();
            for (List<Cell> row : cells.stream()
                    .collect(Collectors.groupingBy(Cell::row, LinkedHashMap::new, Collectors.toList()))
                    .values()) {
                String prefix = arguments[0] + "/row%03d".formatted(results.size());
                results.add(threads.submit(() -> run(row, prefix, ArbiterOptions.parse(etcd.url(), null, null, null))));
            }
            for (Future<Boolean> result : results) {
                passed &= result.get();
            }
        }
        System.exit(passed ? 0 : 1);
    }

    /// Returns the cells whose names contain a match of `lockstep.cells`, or else a seeded sample of each kind.
    private static List<Cell> select() {
        String wanted = System.getProperty("lockstep.cells", "");
        Pattern pattern = Pattern.compile(wanted);
        List<Cell> cells = Cell.all();
        Collections.shuffle(cells, Seeds.scrambled(Seeds.get()));
        int perKind = Rounds.of(wanted.isEmpty() && !Rounds.isSoak() ? 2 : cells.size());
        Map<Kind, Integer> counts = new EnumMap<>(Kind.class);
        cells.removeIf(cell ->
                !pattern.matcher(cell.toString()).find() || counts.merge(cell.kind(), 1, Integer::sum) > perKind);
        return cells;
    }

    /// Runs a row, and continues on a new disk after a failure.
    private static boolean run(List<Cell> row, String prefix, ArbiterOptions arbiter) throws IOException {
        Queue<Cell> rest = new PriorityQueue<>(Comparator.comparing(Cell::then));
        rest.addAll(row);
        int failures = 0;
        while (!rest.isEmpty()) {
            Path directory = Path.of(prefix + Redundancy.name(failures));
            try (Scenario scenario = new Scenario(rest.element(), directory, arbiter)) {
                boolean passed = true;
                while (passed && !rest.isEmpty()) {
                    passed = run(scenario, rest.remove(), directory);
                }
                failures += passed ? 0 : 1;
            }
        }
        return failures == 0;
    }

    private static boolean run(Scenario scenario, Cell cell, Path directory) {
        System.err.println(directory.getFileName() + ": begins " + cell);
        long start = System.nanoTime();
        Optional<String> failure = Optional.empty();
        try {
            scenario.run(cell);
        } catch (Exception | AssertionError e) {
            failure = Optional.of("%s%n    in %s; %s".formatted(e, steps(e), scenario));
        }
        System.out.println("%s %s (%s, %d s, damaged %s): %s"
                .formatted(
                        failure.isEmpty() ? "passed" : "FAILED",
                        cell,
                        directory.getFileName(),
                        TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - start),
                        scenario.damagedPlace(),
                        failure.orElse("limits " + scenario.limits)));
        return failure.isEmpty();
    }

    private static List<String> steps(Throwable failure) {
        return Stream.of(failure.getStackTrace())
                .filter(it -> it.getClassName().equals(Scenario.class.getName()))
                .map(it -> it.getMethodName() + ":" + it.getLineNumber())
                .toList();
    }
}
