package dev.lockstep.it.runner;

import static java.util.Comparator.comparing;
import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.toList;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Function;
import java.util.function.ToIntFunction;

/// Divides the tests of each tier among JVMs.
///
/// @param given the system properties of the command line, which override those of a tier
record Plan(List<TestClass> classes, Soak soak, Map<String, String> given) {
    static final String BUILD = "build";
    static final String CHECKS = "checks";
    static final String UNIT = "unit";

    static final String EXCLUDED = "excludedGroups";
    private static final Map<String, String> SOAK = Map.of("lockstep.soak", "true", "lockstep.timeout", "30m");

    /// Returns one JVM for each module.
    List<Job.Tests> defaultTier() {
        Map<String, String> tier = Map.of(EXCLUDED, "peers,root,slow,soak", "lockstep.histories", scaled(2000));
        return divide(UNIT, everyClass(), tier, TestClass::module, _ -> 0);
    }

    List<Job.Tests> all() {
        Map<String, String> tier = Map.of(EXCLUDED, "soak", "lockstep.clusterHistories", scaled(1000));
        return inOrder(divide("all", everyClass(), tier, Plan::jvmOf, it -> soak.seconds(it.type())));
    }

    List<Job.Tests> named(List<Selection> selections, boolean asSoak) {
        return inOrder(
                divide("named", selections, asSoak ? SOAK : Map.of(), Plan::jvmOf, it -> soak.seconds(it.type())));
    }

    List<Job.Tests> gate(GateList list) {
        List<Job.Tests> jobs = new ArrayList<>(defaultTier());
        for (String group : list.groups().keySet()) {
            Map<Selection, Integer> costs = new LinkedHashMap<>();
            list.lines().stream()
                    .filter(line -> line.group().equals(group) && line.cost() > 0)
                    .forEach(line -> line.selections().forEach(it -> costs.merge(it, line.cost(), Integer::sum)));
            jobs.addAll(divide(group, List.copyOf(costs.keySet()), Map.of(EXCLUDED, "soak"), Plan::jvmOf, costs::get));
        }
        return inOrder(jobs);
    }

    /// Returns one JVM for each entry.
    List<Job.Tests> soak(List<Soak.Entry> entries) {
        return inOrder(entries.stream()
                .filter(it -> classes.contains(it.selection().type()))
                .map(it -> job("soak", List.of(it.selection()), SOAK, it.seconds()))
                .toList());
    }

    /// Orders jobs so that the processors stay busy: the modules as they are built, then single classes from the
    /// longest, and finally those that run alone.
    private static List<Job.Tests> inOrder(List<Job.Tests> jobs) {
        return jobs.stream()
                .sorted(comparing(Job.Tests::runsAlone)
                        .thenComparingInt(it -> it.hasOneClass() ? -it.seconds() : Integer.MIN_VALUE))
                .toList();
    }

    private String scaled(int count) {
        return Integer.toString(count * Integer.parseInt(given.getOrDefault("lockstep.scale", "1")));
    }

    private static Object jvmOf(TestClass type) {
        return type.isSystemTest() ? type : type.module();
    }

    private List<Selection> everyClass() {
        return classes.stream().map(Selection::of).toList();
    }

    private List<Job.Tests> divide(
            String group,
            List<Selection> selections,
            Map<String, String> tier,
            Function<TestClass, Object> jvm,
            ToIntFunction<Selection> seconds) {
        return selections.stream()
                .collect(groupingBy(it -> List.of(jvm.apply(it.type()), it.properties()), LinkedHashMap::new, toList()))
                .values()
                .stream()
                .map(shared -> job(
                        group, shared, tier, shared.stream().mapToInt(seconds).sum()))
                .toList();
    }

    private Job.Tests job(String group, List<Selection> selections, Map<String, String> tier, int seconds) {
        Map<String, String> properties = new TreeMap<>(tier);
        selections.getFirst().properties().forEach((name, value) -> properties.put("lockstep." + name, value));
        properties.putAll(given);
        return new Job.Tests(group, selections, properties, seconds);
    }
}
