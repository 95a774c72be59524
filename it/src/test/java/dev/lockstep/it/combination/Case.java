package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CONTENT;
import static dev.lockstep.it.combination.Dimension.REQUESTS;
import static dev.lockstep.it.combination.Dimension.SIZE;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.EnumMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// A value for each dimension, or for some of them while the case is being generated.
record Case(Map<Dimension, String> values) {
    static final Case EMPTY = new Case(Map.of());

    /// Parses `dimension=value,...`, the result of [#toString].
    static Case parse(String text) {
        Case result = EMPTY;
        for (String term : text.split(",", -1)) {
            String[] parts = term.split("=", 2);
            Dimension dimension = Dimension.constant(Dimension.class, parts[0]);
            assertTrue(dimension.choices().contains(parts[1]), term + " is not one of " + dimension.choices());
            result = result.with(dimension, parts[1]);
        }
        return result;
    }

    Case with(Dimension dimension, String value) {
        Map<Dimension, String> copy = new EnumMap<>(Dimension.class);
        copy.putAll(values);
        copy.put(dimension, value);
        return new Case(copy);
    }

    String get(Dimension dimension) {
        return values.getOrDefault(dimension, "");
    }

    boolean is(Dimension dimension, String... anyOf) {
        return List.of(anyOf).contains(get(dimension));
    }

    /// Returns the size of the guest's disk. It decides a case's cost, so only an empty disk is larger than needed.
    int diskBytes() {
        boolean large = is(REQUESTS, "megabytes") || (is(CONTENT, "holes") && !is(REQUESTS, "churn"));
        return (large ? 4 << 20 : 1 << 20) + (is(SIZE, "ragged") ? 11 * 512 : 0);
    }

    /// Returns the dimensions that have no value yet.
    List<Dimension> open() {
        return Stream.of(Dimension.values())
                .filter(it -> !values.containsKey(it))
                .toList();
    }

    /// Returns each pair of this case's values.
    Set<Case> pairs() {
        Set<Case> pairs = new LinkedHashSet<>();
        values.forEach((dimension, value) -> pairsWith(dimension, value).forEach(pairs::add));
        return pairs;
    }

    /// Returns the pairs of one value with this case's values of the other dimensions.
    Stream<Case> pairsWith(Dimension dimension, String value) {
        Case single = EMPTY.with(dimension, value);
        return values.keySet().stream().filter(it -> it != dimension).map(it -> single.with(it, get(it)));
    }

    @Override
    public String toString() {
        return values.keySet().stream()
                .map(it -> Dimension.label(it) + "=" + get(it))
                .collect(Collectors.joining(","));
    }
}
