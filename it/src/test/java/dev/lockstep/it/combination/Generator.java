package dev.lockstep.it.combination;

import static dev.lockstep.it.combination.Dimension.CONTENT;
import static dev.lockstep.it.combination.Dimension.OPERATION;

import dev.lockstep.block.Seeds;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.function.Predicate;

/// Chooses the cases. The same seed gives the same cases.
final class Generator {
    /// What most users have.
    private static final Case USUAL = Case.parse(
            "format=qcow2,second=qcow2,discard=default,detect-zeroes=default,cache=default,copy-on-read=off,content=mixed,flush=never");

    private final Random random;

    Generator(long seed) {
        random = Seeds.scrambled(seed);
    }

    /// Returns cases that together contain every pair of values that the rules allow. The first ones contain the most.
    List<Case> cover() {
        Set<Case> missing = allPairs();
        List<Case> order = new ArrayList<>(missing);
        Collections.shuffle(order, random);
        List<Case> cases = new ArrayList<>();
        for (Case pair : order) {
            if (missing.contains(pair)) {
                complete(pair, Rule::allows, missing).ifPresent(found -> {
                    cases.add(found);
                    missing.removeAll(found.pairs());
                });
            }
        }
        return cases;
    }

    /// Returns a random case with the given values. It favours the usual ones.
    Case sample(Case given) {
        Case preferred = given;
        for (Dimension dimension : USUAL.values().keySet()) {
            if (given.open().contains(dimension) && random.nextInt(3) == 0) {
                preferred = preferred.with(dimension, USUAL.get(dimension));
            }
        }
        return complete(preferred, Rule::allows, Set.of())
                .or(() -> complete(given, Rule::allows, Set.of()))
                .orElseThrow(() -> new AssertionError("the rules allow no case with " + given));
    }

    /// Returns a random case to which only this rule applies. Its disk has data, so that each image needs space.
    Case refusedBy(Rule rule) {
        Predicate<Case> allowed = it ->
                rule.mayApplyTo(it) && Rule.ALL.stream().noneMatch(other -> !other.equals(rule) && other.appliesTo(it));
        // A disk command may put its image on other storage.
        return complete(
                        Case.EMPTY.with(CONTENT, "data"),
                        allowed.and(it -> !it.get(OPERATION).startsWith("disk-")),
                        Set.of())
                .orElseThrow(() -> new AssertionError("redundant: " + rule));
    }

    /// Fills the open dimensions by backtracking, and prefers the values that add the most missing pairs.
    private Optional<Case> complete(Case partial, Predicate<Case> allowed, Set<Case> missing) {
        List<Dimension> open = partial.open();
        if (!allowed.test(partial)
                || open.stream()
                        .anyMatch(it ->
                                it.choices().stream().noneMatch(value -> allowed.test(partial.with(it, value))))) {
            return Optional.empty();
        }
        if (open.isEmpty()) {
            return Optional.of(partial);
        }
        Dimension next = open.getFirst();
        List<String> values = new ArrayList<>(next.choices());
        Collections.shuffle(values, random);
        if (!missing.isEmpty()) {
            values.sort(Comparator.comparingLong(value ->
                    -partial.pairsWith(next, value).filter(missing::contains).count()));
        }
        return values.stream()
                .flatMap(value -> complete(partial.with(next, value), allowed, missing).stream())
                .findFirst();
    }

    private static Set<Case> allPairs() {
        List<Case> singles = new ArrayList<>();
        Set<Case> pairs = new LinkedHashSet<>();
        for (Dimension dimension : Dimension.values()) {
            for (String value : dimension.choices()) {
                singles.stream().flatMap(it -> it.pairsWith(dimension, value)).forEach(pairs::add);
                singles.add(Case.EMPTY.with(dimension, value));
            }
        }
        return pairs;
    }
}
