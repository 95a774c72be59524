package dev.lockstep.it.runner;

import static java.util.stream.Collectors.joining;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Tests of one class.
///
/// @param methods the names of the methods, in which `*` matches any text
/// @param properties the system properties of their JVM, without the prefix `lockstep.`
record Selection(TestClass type, List<String> methods, Map<String, String> properties) {
    private static final List<String> ALL = List.of("*");

    static Selection of(TestClass type) {
        return new Selection(type, ALL, Map.of());
    }

    /// Parses `CLASS[#METHOD[+METHOD]...] [NAME=VALUE]...`, and returns a selection for each class that matches.
    /// `CLASS` is the end of a full name, and may contain `*`.
    static List<Selection> parse(String text, List<TestClass> classes) {
        List<String> words = List.of(text.strip().split("\\s+"));
        Map<String, String> properties = new TreeMap<>();
        for (String word : words.subList(1, words.size())) {
            String[] pair = word.split("=", 2);
            if (pair.length != 2) {
                throw new IllegalArgumentException("expected NAME=VALUE after the test's name, but got " + word);
            }
            properties.put(pair[0], pair[1]);
        }
        String[] names = words.getFirst().split("#", 2);
        List<String> methods = names.length == 1 ? ALL : List.of(names[1].split("\\+"));
        Pattern wildcard = Pattern.compile("(.*\\.)?" + toRegex(names[0]));
        return classes.stream()
                .filter(type -> names[0].contains("*")
                        ? wildcard.matcher(type.name()).matches()
                        : ("." + type.name()).endsWith("." + names[0]))
                .map(type -> new Selection(type, methods, properties))
                .toList();
    }

    /// Parses a selection as [#parse] does, and rejects one that matches no class.
    static List<Selection> parseExisting(String text, List<TestClass> classes) {
        List<Selection> found = parse(text, classes);
        if (found.isEmpty()) {
            throw new IllegalArgumentException("no test class matches " + text + ". Correct the name.");
        }
        return found;
    }

    static String toRegex(String wildcard) {
        return Stream.of(wildcard.split("\\*", -1)).map(Pattern::quote).collect(joining(".*"));
    }

    /// Returns the class and the methods, as `-Dtest` takes them.
    String tests() {
        return type.shortName() + (methods.equals(ALL) ? "" : "#" + String.join("+", methods));
    }

    /// Returns the text that [#parse] reads.
    @Override
    public String toString() {
        return tests() + properties.entrySet().stream().map(it -> " " + it).collect(joining());
    }
}
