package dev.lockstep.cli;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.stream.Collectors.toSet;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks the launcher's option files. The launcher itself makes the JVM ignore unknown options.
class JvmOptionsTest {
    private static final Path PROFILES = Path.of("src/build/profiles");

    static Set<Path> files() throws IOException {
        try (Stream<Path> files = Files.list(PROFILES)) {
            return files.collect(toSet());
        }
    }

    @ParameterizedTest
    @MethodSource("files")
    void the_jvm_accepts_every_option_without_a_warning(Path file) throws Exception {
        assertEquals("", diagnostics(file));
    }

    @ParameterizedTest
    @ValueSource(strings = {"-XX:MaxInlineLevl=4", "-XX:CompileCommand=quiett"})
    void a_misspelt_option_is_detected(String option, @TempDir Path directory) throws Exception {
        assertNotEquals("", diagnostics(Files.writeString(directory.resolve("options"), option)));
    }

    @Test
    void the_launcher_names_exactly_the_files_that_exist() throws IOException {
        Set<Path> named = Pattern.compile("(?:\\) +use |add_options |profile=)([a-z][a-z0-9-]*)")
                .matcher(Files.readString(Path.of("../lockstep")))
                .results()
                .map(name -> PROFILES.resolve(name.group(1) + ".options"))
                .collect(toSet());
        assertEquals(files(), named);
    }

    /// Starts a JVM with the common options and those of a file, and returns its errors and warnings.
    private static String diagnostics(Path file) throws IOException, InterruptedException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        ProcessBuilder builder =
                new ProcessBuilder(java, "@src/build/java.options", "@" + file, "--dry-run", "-m", "jdk.jartool");
        builder.environment().clear();
        Process jvm = builder.redirectErrorStream(true).start();
        String output = new String(jvm.getInputStream().readAllBytes(), UTF_8);
        return jvm.waitFor() == 0 ? output : "failed: " + output;
    }
}
