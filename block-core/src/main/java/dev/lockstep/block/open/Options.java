package dev.lockstep.block.open;

import java.util.Collections;
import java.util.LinkedHashMap;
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
        return with(key, key, value, DEPTH_MAX);
    }

    /// Returns a copy without a top-level key.
    public Options without(String name) {
        Map<String, Option> fewer = new LinkedHashMap<>(values);
        fewer.remove(name);
        return new Options(fewer);
    }

    private Options with(String whole, String key, Option value, int depthLeft) {
        int dot = key.indexOf('.');
        String name = dot < 0 ? key : key.substring(0, dot);
        if (name.isEmpty() || depthLeft == 0) {
            throw new IllegalArgumentException(
                    "'%s' is not a valid key: separate names with single dots".formatted(whole));
        }
        Map<String, Option> more = new LinkedHashMap<>(values);
        if (dot < 0) {
            more.put(name, value);
            return new Options(more);
        }
        Option before = values.getOrDefault(name, EMPTY);
        if (!(before instanceof Options tree)) {
            throw new IllegalArgumentException("'%s' already has a value, so '%s' cannot be set"
                    .formatted(whole.substring(0, whole.indexOf(key) + dot), whole));
        }
        more.put(name, tree.with(whole, key.substring(dot + 1), value, depthLeft - 1));
        return new Options(more);
    }
}
