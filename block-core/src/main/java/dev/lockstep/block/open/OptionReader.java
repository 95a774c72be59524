package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Reads typed values from an options tree. [#finish] rejects every key that was not read. Errors
/// name the full dotted key.
public class OptionReader {
    private final String subject;
    private final String prefix;
    private final Options tree;
    private final List<OptionReader> groups = new ArrayList<>();
    private final Set<String> understood = new TreeSet<>();

    /// Creates a reader for a whole tree.
    ///
    /// @param subject the owner of the options in messages, such as `the driver 'raw'`
    public OptionReader(String subject, Options tree) {
        this(subject, "", tree);
    }

    OptionReader(String subject, String prefix, Options tree) {
        this.subject = subject;
        this.prefix = prefix;
        this.tree = tree;
    }

    /// Returns whether the key is present.
    public final boolean has(String key) {
        return tree.values().containsKey(key);
    }

    /// Whether the value is a tree.
    public final boolean isGroup(String key) {
        return tree.values().get(key) instanceof Options;
    }

    /// Returns a required string.
    public final String text(String key) throws BlockException {
        String found = textOrNull(key);
        if (found == null) {
            throw invalid("Parameter '%s' is missing".formatted(whole(key)));
        }
        return found;
    }

    /// Returns a string, or null.
    public final @Nullable String textOrNull(String key) throws BlockException {
        return switch (take(key)) {
            case null -> null;
            case Option.Text(String value) -> value;
            case Option.Whole(long value) -> Long.toString(value);
            case Option.Bool bool -> bool.value() ? "on" : "off";
            case Option.Nothing _, Option.Items _, Options _ ->
                throw invalid("'%s' must be a single value".formatted(whole(key)));
        };
    }

    /// Returns a size in bytes, or the default.
    public final long bytes(String key, long otherwise) throws BlockException {
        String text = textOrNull(key);
        return text == null ? otherwise : Numbers.bytes("'" + whole(key) + "'", text);
    }

    /// Returns an integer from `min` to `max`, or the default.
    public final long number(String key, long min, long max, long otherwise) throws BlockException {
        String text = textOrNull(key);
        if (text == null) {
            return otherwise;
        }
        try {
            return Numbers.whole(text, min, max);
        } catch (IllegalArgumentException e) {
            throw invalid("'%s': %s".formatted(whole(key), e.getMessage()));
        }
    }

    /// Returns a boolean, or the default.
    public final boolean bool(String key, boolean otherwise) throws BlockException {
        String text = textOrNull(key);
        return switch (text == null ? "" : text) {
            case "on", "yes", "true", "y" -> true;
            case "off", "no", "false", "n" -> false;
            default -> {
                if (text == null) {
                    yield otherwise;
                }
                throw invalid("'%s' is '%s': write on or off".formatted(whole(key), text));
            }
        };
    }

    /// Returns an enum constant, or the default. `READ_ONLY` is written `read-only`.
    public final <E extends Enum<E>> E choice(String key, Class<E> type, E otherwise) throws BlockException {
        String text = textOrNull(key);
        if (text == null) {
            return otherwise;
        }
        E[] constants = type.getEnumConstants();
        for (E constant : constants) {
            // A few QAPI names have an underscore: io_uring.
            if (label(constant).equals(text)
                    || constant.name().toLowerCase(Locale.ROOT).equals(text)) {
                return constant;
            }
        }
        throw invalid("'%s' is '%s': write %s"
                .formatted(
                        whole(key),
                        text,
                        Stream.of(constants).map(OptionReader::label).collect(Collectors.joining(" or "))));
    }

    /// Returns a reader for a group that is not a node, such as `server` in `server.host`. It is
    /// empty if the key is absent.
    public final OptionReader group(String key) throws BlockException {
        Option found = take(key);
        if (found != null && !(found instanceof Options)) {
            throw invalid("'%s' is a group of options: write '%s.NAME'".formatted(whole(key), whole(key)));
        }
        Options inner = found instanceof Options options ? options : Options.EMPTY;
        OptionReader group = new OptionReader(subject, whole(key) + ".", inner);
        groups.add(group);
        return group;
    }

    /// Returns readers for a list of groups, given as `rules.0.match=...` or as an array.
    public final List<OptionReader> groups(String key) throws BlockException {
        List<OptionReader> found = new ArrayList<>();
        for (Option item : items(key, "groups")) {
            String path = "%s.%d".formatted(whole(key), found.size());
            if (!(item instanceof Options inner)) {
                throw invalid("'%s' is a group of options: write '%s.NAME'".formatted(path, path));
            }
            found.add(new OptionReader(subject, path + ".", inner));
        }
        groups.addAll(found);
        return found;
    }

    /// Returns a list of strings, given as `names.0=...` or as an array.
    public final List<String> texts(String key) throws BlockException {
        List<String> found = new ArrayList<>();
        for (Option item : items(key, "texts")) {
            if (!(item instanceof Option.Text(String text))) {
                throw invalid("'%s.%d' must be a string".formatted(whole(key), found.size()));
            }
            found.add(text);
        }
        return found;
    }

    /// Returns the values of a list in either notation.
    ///
    /// @param what the kind of values, for the message
    final List<Option> items(String key, String what) throws BlockException {
        return switch (take(key)) {
            case null -> List.of();
            case Option.Items(var values) -> values;
            case Options(var values) -> numbered(key, new Options(values));
            default -> throw invalid("'%s' must be a list of %s".formatted(whole(key), what));
        };
    }

    private List<Option> numbered(String key, Options tree) throws BlockException {
        List<Option> items = new ArrayList<>();
        for (int index = 0; index < tree.values().size(); index++) {
            Option item = tree.values().get(Integer.toString(index));
            if (item == null) {
                throw invalid("'%s.%d' is missing".formatted(whole(key), index));
            }
            items.add(item);
        }
        return items;
    }

    /// Returns an `INVALID` exception with this message.
    public final BlockException invalid(String sentence) {
        return new BlockException(Kind.INVALID, sentence);
    }

    /// Returns the full dotted name of a key.
    public final String whole(String key) {
        return prefix + key;
    }

    /// Rejects keys that were not read.
    ///
    /// @throws BlockException if there is one
    public final void finish() throws BlockException {
        for (String key : tree.values().keySet()) {
            if (!understood.contains(key)) {
                throw invalid("%s does not support the option '%s'".formatted(subject, whole(key)));
            }
        }
        for (OptionReader group : groups) {
            group.finish();
        }
    }

    final @Nullable Option take(String key) {
        understood.add(key);
        return tree.values().get(key);
    }

    private static String label(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
