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
import java.util.Set;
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
        NEXT,
        ALL,
        SOAK
    }

    /// The properties that leave an entry of the rotation complete. With any other, its result is not recorded.
    private static final Set<String> NEUTRAL = Set.of("lockstep.seed", "lockstep.timeout", "lockstep.parallel");

    private final Path root = Path.of("").toAbsolutePath();
    private final Tier tier = Tier.valueOf(option("tier").toUpperCase(Locale.ROOT));
    private final List<TestClass> classes = TestClass.findAll(root);
    private final Rotation rotation = new Rotation(root.resolve("it/runs.txt"), classes);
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
        double cpuBefore = JobProcess.machineCpuSeconds();
        List<Job.Tests> tests = tests();
        int parallel = Integer.parseInt(properties.getOrDefault("lockstep.parallel", "" + Scheduler.PARALLEL_CLASSES));
        // A user who lengthens the tests also sets their time-out.
        Duration grace = properties.containsKey("lockstep.timeout") ? Duration.ofDays(30) : Duration.ofMinutes(35);
        Scheduler scheduler =
                new Scheduler(Files.createDirectories(root.resolve("target/logs")), parallel, grace, this::accept);
        System.out.println("Building and testing. Each job prints a line when it ends; the logs are in target/logs.");
        scheduler.startAll(steps());
        scheduler.startAll(tests.stream().filter(it -> !it.hasOneClass()).toList());
        scheduler.awaitBuild();
        scheduler.startAll(checks());
        if (tier == Tier.NEXT) {
            scheduler.startWithin(Duration.ofMinutes(Long.parseLong(option("minutes"))), tests).stream()
                    .limit(5)
                    .forEach(it -> System.out.printf(
                            "Due, but too long for the remaining time: %s needs %d min.%n",
                            it.name(), Math.ceilDiv(it.seconds(), 60)));
        } else {
            scheduler.startAll(tests.stream().filter(Job.Tests::hasOneClass).toList());
        }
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
                classes.stream().filter(it -> !omitted.contains(it.name())).toList(), rotation, properties);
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
            case NEXT -> plan.soak(rotation.queue());
            case ALL -> plan.all();
            case SOAK ->
                Plan.inOrder(plan.soak(
                        rotation.part(Integer.getInteger("verify.part", 1), Integer.getInteger("verify.parts", 1))));
        };
    }

    /// Returns the default tier, and the test of the architecture's rules, which is too slow for that tier.
    private List<Job.Tests> withRules(Plan plan) {
        List<Selection> rules = Selection.parseExisting("ArchitectureTest", classes);
        required.add(rules);
        List<Job.Tests> jobs = new ArrayList<>(plan.defaultTier());
        jobs.addAll(plan.named(rules, false));
        return jobs;
    }

    private void accept(Result result) {
        System.out.println(Report.progress(result));
        if (isRecorded() && result.job() instanceof Job.Tests tests) {
            rotation.record(
                    tests.selections().getFirst(),
                    result,
                    option("commit"),
                    tests.properties().getOrDefault("lockstep.seed", "1"));
        }
    }

    /// A part of the soak is not recorded, because new costs would move classes between the parts.
    private boolean isRecorded() {
        return (tier == Tier.NEXT || tier == Tier.SOAK)
                && option("named").isEmpty()
                && option("part").isEmpty()
                && NEUTRAL.containsAll(properties.keySet());
    }

    private boolean report(List<Result> results, double machineCpuSeconds) throws IOException {
        Report report = new Report(System.out, results);
        report.writeDurations(root.resolve("target/test-durations.txt"));
        report.printFailures();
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
            report.printBudgets(gateList().budgets(), machineCpuSeconds);
        }
        if (tier == Tier.GATE || isRecorded()) {
            report.printRotation(rotation.queue(), words("commits"));
        }
        if (tier == Tier.NEXT || tier == Tier.SOAK) {
            System.out.println(
                    isRecorded()
                            ? "The results are in it/runs.txt; commit that file."
                            : "The results are not recorded in it/runs.txt, because options have changed what runs.");
        }
        System.out.print(option("notes"));
        report.printFailureSummary();
        report.printTotals(
                option("title"), Instant.now().getEpochSecond() - Long.parseLong(option("began")), missing.size());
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
