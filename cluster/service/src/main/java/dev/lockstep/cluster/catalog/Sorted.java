package dev.lockstep.cluster.catalog;

import java.util.Collection;
import java.util.Collections;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/// Makes immutable copies in the order of their keys. Those of [Set#copyOf] have another order in each JVM.
public final class Sorted {
    private Sorted() {}

    public static Set<String> copyOf(Collection<String> names) {
        return Collections.unmodifiableSet(new TreeSet<>(names));
    }

    public static <V> Map<String, V> copyOf(Map<String, V> values) {
        return Collections.unmodifiableMap(new TreeMap<>(values));
    }
}
