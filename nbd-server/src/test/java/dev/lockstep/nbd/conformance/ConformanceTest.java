package dev.lockstep.nbd.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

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
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.junit.platform.commons.support.ReflectionSupport;

/// Tests that the protocol's requirements have tests, and that `docs/nbd-conformance.md` states how many.
class ConformanceTest {
    private static final Path DOCUMENT =
            Path.of("..", "docs", "nbd-conformance.md").toAbsolutePath().normalize();

    /// Whether a requirement has a reason for having no test, by its key.
    private final Map<String, Boolean> exempt = read();

    private final Set<String> covered = covered();

    @Test
    void every_requirement_has_a_test_or_a_reason_for_having_none() {
        List<String> uncovered = new ArrayList<>();
        exempt.forEach((key, hasReason) -> {
            if (hasReason == covered.contains(key)) {
                uncovered.add(key);
            }
        });
        assertEquals(List.of(), uncovered, "either a test or a reason, not both");
    }

    @Test
    void every_test_refers_to_an_existing_requirement() {
        TreeSet<String> unknown = new TreeSet<>(covered);
        unknown.removeAll(exempt.keySet());
        assertEquals(new TreeSet<>(), unknown);
    }

    @Test
    void the_document_agrees_with_the_tests() throws IOException {
        String counts = "There are %d requirements, of which tests cover %d.".formatted(exempt.size(), covered.size());
        assertTrue(Files.readString(DOCUMENT).contains(counts), DOCUMENT + " must state: " + counts);
    }

    private static Map<String, Boolean> read() {
        Map<String, Boolean> found = new LinkedHashMap<>();
        for (String line : text("requirements.txt").lines().toList()) {
            if (!line.isBlank() && !line.startsWith("#")) {
                List<String> fields =
                        List.of(line.split("\\|")).stream().map(String::strip).toList();
                if (fields.size() < 4 || found.containsKey(fields.getFirst())) {
                    throw new IllegalStateException("twice, or not whole: " + line);
                }
                found.put(fields.getFirst(), fields.size() > 4 && !fields.get(4).isEmpty());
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

    /// Returns the keys of the requirements that the tests of this module verify.
    private static Set<String> covered() {
        Set<String> found = new TreeSet<>();
        for (Class<?> each : ReflectionSupport.findAllClassesInPackage("dev.lockstep.nbd", _ -> true, _ -> true)) {
            for (Method method :
                    AnnotationSupport.findAnnotatedMethods(each, Covers.class, HierarchyTraversalMode.TOP_DOWN)) {
                found.addAll(List.of(method.getAnnotation(Covers.class).value()));
            }
        }
        return found;
    }
}
