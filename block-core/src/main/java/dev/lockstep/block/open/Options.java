package dev.lockstep.block.open;

import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// An immutable, ordered tree of options. A dotted key is a path: `file.filename` is the key
/// `filename` in the subtree `file`.
///
/// @param values the values by name; names contain no dots
public record Options(Map<String, Option> values) implements Option {
    /// No options.
    public static final Options EMPTY = new Options(Map.of());

    /// The maximum depth of a dotted key, which bounds the stack use.
    private static final int DEPTH_MAX = 64;

    /// Copies the map, keeping its order.
    public Options {
        values = Collections.unmodifiableMap(new LinkedHashMap<>(values));
    }

    /// Returns whether the tree has no values.
    public boolean isEmpty() {
        return values.isEmpty();
    }

    /// The value of a dotted key, or null.
    public @Nullable Option find(String key) {
        int dot = key.indexOf('.');
        Option first = values.get(dot < 0 ? key : key.substring(0, dot));
        if (dot < 0 || first == null) {
            return first;
        }
        return first instanceof Options tree ? tree.find(key.substring(dot + 1)) : null;
    }

    /// Returns a copy in which a dotted key is set to a string.
    ///
    /// @throws IllegalArgumentException if the key is invalid or a prefix of it is not a subtree
    public Options with(String key, String text) {
        return with(key, new Text(text));
    }

    /// Returns a copy in which a dotted key is set to a value.
    ///
    /// @throws IllegalArgumentException if the key is invalid or a prefix of it is not a subtree
    public Options with(String key, Option value) {
        return new Builder(this).put(key, value).build();
    }

    /// Returns a copy without a top-level key.
    public Options without(String name) {
        Map<String, Option> fewer = new LinkedHashMap<>(values);
        fewer.remove(name);
        return new Options(fewer);
    }

    /// Sets many keys in linear time.
    public static final class Builder {
        /// A name in `subtrees` has an outdated value here, which keeps its place in the order.
        private final Map<String, Option> values;

        private final Map<String, Builder> subtrees = new HashMap<>();

        /// Begins with a copy of a tree.
        public Builder(Options start) {
            values = new LinkedHashMap<>(start.values);
        }

        /// Sets a dotted key.
        ///
        /// @throws IllegalArgumentException if the key is invalid or a prefix of it is not a subtree
        public Builder put(String key, Option value) {
            List<String> names = List.of(key.split("\\.", -1));
            if (names.contains("") || names.size() > DEPTH_MAX) {
                throw new IllegalArgumentException(
                        "'%s' is not a valid key: separate names with single dots".formatted(key));
            }
            Builder tree = this;
            for (int depth = 0; depth < names.size() - 1; depth++) {
                if (!(tree.values.computeIfAbsent(names.get(depth), _ -> EMPTY) instanceof Options start)) {
                    throw new IllegalArgumentException("'%s' already has a value, so '%s' cannot be set"
                            .formatted(String.join(".", names.subList(0, depth + 1)), key));
                }
                tree = tree.subtrees.computeIfAbsent(names.get(depth), _ -> new Builder(start));
            }
            tree.subtrees.remove(names.getLast());
            tree.values.put(names.getLast(), value);
            return this;
        }

        /// Returns the tree.
        public Options build() {
            subtrees.forEach((name, subtree) -> values.put(name, subtree.build()));
            return new Options(values);
        }
    }
}
