package dev.lockstep.it.runner;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;

/// Runs one tier in the current directory, which is the checkout.
///
/// `./verify` checks its options, and passes them as system properties `verify.*`. The arguments are the Maven command
/// without its goals. The tests receive those of its `-D` options that name `lockstep.*` or `excludedGroups`.
final class Runner {
    private enum Tier {
        DEFAULT,
        GATE,
        ALL,
        SOAK
    }

    private final Path root = Path.of("").toAbsolutePath();
    private final Tier tier = Tier.valueOf(option("tier").toUpperCase(Locale.ROOT));
    private final List<TestClass> classes = TestClass.findAll(root);
    private final Soak soak = new Soak(root.resolve("it/durations.txt"), classes);
    private final Map<String, String> properties = new TreeMap<>();
    private final List<String> maven;

    /// The parsed selections of which each must match a test that runs.
    private final List<List<Selection>> required = new ArrayList<>();

    private Runner(List<String> maven) throws IOException {
        this.maven = maven;
        for (String argument : maven) {
            if (argument.startsWith("-Dlockstep.") || argument.startsWith("-DexcludedGroups=")) {
                String[] pair = argument.substring(2).split("=", 2);
                properties.put(pair[0], pair.length == 2 ? pair[1] : "true");
            }
        }
    }

    static void main(String[] arguments) throws InterruptedException {
        Runtime.getRuntime()
                .addShutdownHook(
                        new Thread(() -> ProcessHandle.current().descendants().forEach(ProcessHandle::destroy)));
        try {
            System.exit(new Runner(List.of(arguments)).run() ? 0 : 1);
        } catch (IllegalArgumentException | IOException e) {
            System.err.println("verify: " + (e instanceof IOException ? e : e.getMessage()));
            System.exit(1);
        }
    }

    private boolean run() throws IOException, InterruptedException {
        if (!option("list").isEmpty()) {
            listSoak();
            return true;
        }
        double cpuBefore = JobProcess.machineCpuSeconds();
        List<Job.Tests> tests = tests();
        int parallel = Integer.parseInt(properties.getOrDefault("lockstep.parallel", "" + Scheduler.PARALLEL_CLASSES));
        // A user who lengthens the tests also sets their time-out.
        Duration grace = properties.containsKey("lockstep.timeout") ? Duration.ofDays(30) : Duration.ofMinutes(35);
        Scheduler scheduler = new Scheduler(
                Files.createDirectories(root.resolve("target/logs")),
                parallel,
                grace,
                result -> System.out.println(Report.progress(result)));
        System.out.println("Building and testing. Each job prints a line when it ends; the logs are in target/logs.");
        scheduler.startAll(steps());
        scheduler.startAll(tests.stream().filter(it -> !it.hasOneClass()).toList());
        scheduler.awaitBuild();
        scheduler.startAll(checks());
        scheduler.startAll(tests.stream().filter(Job.Tests::hasOneClass).toList());
        return report(scheduler.finish(), JobProcess.machineCpuSeconds() - cpuBefore);
    }

    private List<Job> steps() {
        List<Job> steps = new ArrayList<>();
        List<String> goals = List.of(
                "--fail-at-end",
                "-DskipTests",
                "-Dmdep.outputFile=" + Job.Tests.CLASS_PATH,
                "package",
                "dependency:build-classpath");
        steps.add(new Job.Step("build", Plan.BUILD, concat(maven, goals)));
        if (!option("rigs").isEmpty()) {
            steps.add(new Job.Step("rigs", "rigs", concat(List.of("it/rigs/fetch"), words("rigs"))));
        }
        return steps;
    }

    private List<Job> checks() {
        List<Job> checks = new ArrayList<>();
        if (words("checks").contains("lint")) {
            for (String sources : List.of("main", "test")) {
                checks.add(
                        new Job.Step("lint-" + sources, Plan.CHECKS, concat(List.of("it/lint/run", sources), maven)));
            }
        }
        if (words("checks").contains("format")) {
            checks.add(new Job.Step("format", Plan.CHECKS, concat(maven, List.of("--fail-at-end", "spotless:check"))));
        }
        return checks;
    }

    private List<Job.Tests> tests() throws IOException {
        List<String> omitted = words("omitted");
        Plan plan = new Plan(
                classes.stream().filter(it -> !omitted.contains(it.name())).toList(), soak, properties);
        if (!option("named").isEmpty()) {
            words("named").forEach(name -> required.add(Selection.parseExisting(name, classes)));
            return plan.named(required.stream().flatMap(List::stream).toList(), tier == Tier.SOAK);
        }
        return switch (tier) {
            case DEFAULT -> words("checks").contains("rules") ? withRules(plan) : plan.defaultTier();
            case GATE -> {
                GateList list = gateList();
                list.lines().forEach(line -> required.add(line.selections()));
                yield plan.gate(list);
            }
            case ALL -> plan.all();
            case SOAK -> plan.soak(soakEntries());
        };
    }

    private List<Soak.Entry> soakEntries() throws IOException {
        return option("shard").isEmpty() ? soak.entries() : soak.entries(Soak.Shard.parse(option("shard")));
    }

    private void listSoak() throws IOException {
        List<Soak.Entry> entries = soakEntries();
        entries.forEach(it -> System.out.printf("%4d %s%n", it.seconds(), it.selection()));
        System.out.printf(
                "%s: %d entries, about %d min after the build%n",
                title(), entries.size(), Math.ceilDiv(Soak.duration(entries), 60));
    }

    private String title() {
        return option("title") + (option("shard").isEmpty() ? "" : ", shard " + Soak.Shard.parse(option("shard")));
    }

    /// Returns the default tier, and the test of the architecture's rules, which is too slow for that tier.
    private List<Job.Tests> withRules(Plan plan) {
        List<Selection> rules = Selection.parseExisting("ArchitectureTest", classes);
        required.add(rules);
        List<Job.Tests> jobs = new ArrayList<>(plan.defaultTier());
        jobs.addAll(plan.named(rules, false));
        return jobs;
    }

    /// Requires a test of each entry that has run, because a batch may name cases that no longer exist.
    private void requireSoakEntries(List<Result> results) {
        if (properties.containsKey(Plan.EXCLUDED) || properties.containsKey("lockstep.cases")) {
            return;
        }
        for (Result result : results) {
            if (result.job() instanceof Job.Tests tests) {
                required.add(tests.selections());
            }
        }
    }

    private boolean report(List<Result> results, double machineCpuSeconds) throws IOException {
        Report report = new Report(System.out, results);
        report.writeDurations(root.resolve("target/test-durations.txt"));
        report.printFailures();
        if (tier == Tier.SOAK && option("named").isEmpty()) {
            requireSoakEntries(results);
        }
        List<String> missing = required.stream()
                .flatMap(it -> report.missing(it).stream())
                .distinct()
                .toList();
        if (missing.isEmpty()
                && option("omitted").isEmpty()
                && results.stream().allMatch(it -> it.outcomes().isEmpty())) {
            missing = List.of("this selection");
        }
        missing.forEach(it ->
                System.out.println("FAILED: no test has run for " + it + ". Check its name, its tier and the build."));
        if (tier == Tier.GATE) {
            report.printCosts(gateList(), machineCpuSeconds);
        }
        System.out.print(option("notes"));
        report.printFailureSummary();
        report.printTotals(title(), Instant.now().getEpochSecond() - Long.parseLong(option("began")), missing.size());
        return missing.isEmpty() && results.stream().allMatch(Result::passed);
    }

    private GateList gateList() throws IOException {
        return GateList.read(root.resolve("it/gate.txt"), classes);
    }

    private static String option(String name) {
        return System.getProperty("verify." + name, "");
    }

    private static List<String> words(String option) {
        return Stream.of(option(option).split("[,\\s]"))
                .filter(it -> !it.isEmpty())
                .toList();
    }

    private static List<String> concat(List<String> first, List<String> second) {
        return Stream.concat(first.stream(), second.stream()).toList();
    }
}
