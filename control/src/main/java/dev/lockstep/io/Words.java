package dev.lockstep.io;

import dev.lockstep.block.open.Numbers;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The options and arguments of a command line, parsed as getopt does.
///
/// @param letters the options that were given, with their values or an empty string
/// @param arguments the remaining words
public record Words(Map<Character, String> letters, List<String> arguments) {
    /// QEMU's maximum request size: the last sector boundary below 2 GiB.
    static final int REQUEST_BYTES_MAX = Integer.MAX_VALUE / 512 * 512;

    /// Parses the words after a command's name.
    ///
    /// @param known the option letters, each followed by a colon if it takes a value
    static Words parse(Verb verb, List<String> words, String known) throws CommandFailure {
        Map<Character, String> letters = new HashMap<>();
        List<String> arguments = new ArrayList<>();
        for (int at = 0; at < words.size(); at++) {
            String word = words.get(at);
            if (word.equals("--")) {
                arguments.addAll(words.subList(at + 1, words.size()));
                break;
            }
            if (!word.startsWith("-") || word.length() == 1) {
                arguments.add(word);
                continue;
            }
            for (int i = 1; i < word.length(); i++) {
                char letter = word.charAt(i);
                int found = letter == ':' ? -1 : known.indexOf(letter);
                if (found < 0) {
                    throw verb.refuse("invalid option -- '%c'".formatted(letter));
                }
                if (!known.startsWith(":", found + 1)) {
                    letters.put(letter, "");
                    continue;
                }
                if (i + 1 == word.length() && ++at == words.size()) {
                    throw verb.refuse("option requires an argument -- '%c'".formatted(letter));
                }
                letters.put(letter, i + 1 < word.length() ? word.substring(i + 1) : words.get(at));
                break;
            }
        }
        return new Words(letters, arguments);
    }

    /// Whether an option was given.
    public boolean has(char letter) {
        return letters.containsKey(letter);
    }

    /// The value of an option, or null.
    public @Nullable String value(char letter) {
        return letters.get(letter);
    }

    /// Parses an argument as an offset or size.
    long bytes(int index) throws CommandFailure {
        return bytes(arguments.get(index));
    }

    static long bytes(String text) throws CommandFailure {
        try {
            return Numbers.bytes(text);
        } catch (NumberFormatException _) {
            throw CommandFailure.said(
                    "Parsing error: non-numeric argument, or extraneous/unrecognized suffix -- " + text);
        } catch (IllegalArgumentException _) {
            throw CommandFailure.said("Parsing error: argument too large -- " + text);
        }
    }

    /// Parses an argument as an integer without a unit.
    long whole(int index, long max) throws CommandFailure {
        String text = arguments.get(index);
        try {
            return Numbers.whole(text, 0, max);
        } catch (IllegalArgumentException _) {
            throw CommandFailure.said(text + " is not a valid number");
        }
    }

    /// Parses an argument as the length of a request.
    int length(int index) throws CommandFailure {
        return length(arguments.get(index), bytes(index));
    }

    /// Returns the sum of the arguments from an index on, which are the parts of a vectored
    /// request.
    int lengths(int from) throws CommandFailure {
        long sum = 0;
        for (String text : arguments.subList(from, arguments.size())) {
            long part = bytes(text);
            if (part > REQUEST_BYTES_MAX) {
                throw CommandFailure.said("Argument '%s' exceeds maximum size %d".formatted(text, REQUEST_BYTES_MAX));
            }
            sum += part;
        }
        if (sum > REQUEST_BYTES_MAX) {
            throw CommandFailure.said(
                    "The total number of bytes exceed the maximum size %d".formatted(REQUEST_BYTES_MAX));
        }
        return (int) sum;
    }

    static int length(String text, long bytes) throws CommandFailure {
        if (bytes > REQUEST_BYTES_MAX) {
            throw CommandFailure.said("length cannot exceed %d, given %s".formatted(REQUEST_BYTES_MAX, text));
        }
        return (int) bytes;
    }

    /// Parses an option's value as a byte in C notation. Returns null if the option is absent.
    @Nullable
    Integer pattern(char letter) throws CommandFailure {
        String text = value(letter);
        if (text == null) {
            return null;
        }
        try {
            return (int) Numbers.whole(text, 0, 0xff);
        } catch (IllegalArgumentException _) {
            throw CommandFailure.said(text + " is not a valid pattern byte");
        }
    }
}
