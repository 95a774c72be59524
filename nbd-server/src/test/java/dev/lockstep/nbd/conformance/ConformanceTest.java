package dev.lockstep.nbd.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.junit.platform.commons.support.ReflectionSupport;

/// Tests that `docs/nbd-conformance.md` matches the mapping from protocol requirements to tests.
///
/// After changing the requirements or their tests, run this class with `-Dlockstep.write=true` to regenerate the
/// page.
class ConformanceTest {
    private static final Path DOCUMENT =
            Path.of("..", "docs", "nbd-conformance.md").toAbsolutePath().normalize();

    /// @param exemption why no test covers it, or empty
    private record Requirement(String section, String party, String level, String what, String exemption) {
        static Requirement parse(String section, List<String> fields) {
            return new Requirement(
                    section, fields.get(1), fields.get(2), fields.get(3), fields.size() > 4 ? fields.get(4) : "");
        }
    }

    private final Map<String, Requirement> requirements = read();
    private final Map<String, List<String>> tests = tests();

    @Test
    void every_requirement_has_a_test_or_a_reason_for_having_none() {
        List<String> uncovered = new ArrayList<>();
        requirements.forEach((key, requirement) -> {
            if (requirement.exemption.isEmpty() != tests.containsKey(key)) {
                uncovered.add(key);
            }
        });
        assertEquals(List.of(), uncovered, "either a test or a reason, not both");
    }

    @Test
    void every_test_refers_to_an_existing_requirement() {
        TreeSet<String> unknown = new TreeSet<>(tests.keySet());
        unknown.removeAll(requirements.keySet());
        assertEquals(new TreeSet<>(), unknown);
    }

    @Test
    void the_document_agrees_with_the_tests() throws IOException {
        String document = document();
        if (Boolean.getBoolean("lockstep.write")) {
            Files.writeString(DOCUMENT, document);
        }
        assertEquals(Files.readString(DOCUMENT), document);
    }

    private String document() {
        long shown = requirements.values().stream()
                .filter(r -> r.exemption.isEmpty())
                .count();
        StringBuilder text = new StringBuilder("""
            # NBD protocol conformance

            Each row paraphrases a requirement of the NBD protocol document or its "extended headers" extension,
            under that document's headings, and names the tests that check it. `ConformanceTest` generates this
            page from the `@Covers` annotations in the module `nbd-server`.

            """);
        text.append("There are %d requirements, of which tests cover %d.\n".formatted(requirements.size(), shown));
        String section = "";
        for (Map.Entry<String, Requirement> each : requirements.entrySet()) {
            Requirement requirement = each.getValue();
            if (!requirement.section.equals(section)) {
                section = requirement.section;
                text.append("\n## %s\n\n".formatted(section));
                text.append("| party | level | requirement | tests |\n|---|---|---|---|\n");
            }
            text.append("| %s | %s | %s | %s |\n"
                    .formatted(
                            requirement.party,
                            requirement.level,
                            requirement.what,
                            coveredBy(each.getKey(), requirement)));
        }
        return text.toString();
    }

    private String coveredBy(String key, Requirement requirement) {
        return requirement.exemption.isEmpty()
                ? String.join("; ", tests.getOrDefault(key, List.of()))
                : "*none: " + requirement.exemption + "*";
    }

    private static Map<String, Requirement> read() {
        Map<String, Requirement> found = new LinkedHashMap<>();
        String section = "";
        for (String line : text("requirements.txt").lines().toList()) {
            if (line.startsWith("## ")) {
                section = line.substring(3);
            } else if (!line.isBlank() && !line.startsWith("# ")) {
                List<String> fields =
                        List.of(line.split("\\|")).stream().map(String::strip).toList();
                if (fields.size() < 4 || found.containsKey(fields.getFirst())) {
                    throw new IllegalStateException("twice, or not whole: " + line);
                }
                found.put(fields.getFirst(), Requirement.parse(section, fields));
            }
        }
        return found;
    }

    private static String text(String resource) {
        try (InputStream in = Objects.requireNonNull(ConformanceTest.class.getResourceAsStream(resource))) {
            return new String(in.readAllBytes(), StandardCharsets.UTF_8);
        } catch (IOException e) {
            throw new IllegalStateException(e);
        }
    }

    /// Returns the tests of this module, by the requirement keys that they verify.
    private static Map<String, List<String>> tests() {
        Map<String, List<String>> found = new TreeMap<>();
        for (Class<?> each : ReflectionSupport.findAllClassesInPackage("dev.lockstep.nbd", _ -> true, _ -> true)) {
            for (Method method :
                    AnnotationSupport.findAnnotatedMethods(each, Covers.class, HierarchyTraversalMode.TOP_DOWN)) {
                if (method.getDeclaringClass() == each) {
                    String name = "%s.%s".formatted(each.getSimpleName(), method.getName());
                    for (String key : method.getAnnotation(Covers.class).value()) {
                        found.computeIfAbsent(key, _ -> new ArrayList<>()).add(name);
                    }
                }
            }
        }
        found.values().forEach(names -> names.sort(null));
        return found;
    }
}
