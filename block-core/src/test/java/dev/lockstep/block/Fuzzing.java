package dev.lockstep.block;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/// Runs a Jazzer fuzz target in a separate process, because Jazzer instruments the whole JVM.
///
/// A run replays the corpus and then tries a fixed number of inputs. If `lockstep.fuzz.seconds` is
/// set, it fuzzes for that long instead and keeps the inputs that reached new code for the next run.
public final class Fuzzing {
    private static final int SECONDS = Integer.getInteger("lockstep.fuzz.seconds", 0);

    private Fuzzing() {}

    /// Fails if an input makes the target throw or hang. The corpus is in `src/test/fuzz`, and a failing
    /// input is saved in `target/fuzz`.
    ///
    /// @param target the name of a class with a `fuzzerTestOneInput` method
    /// @param instrumented the packages whose coverage guides the fuzzer
    /// @param bytesMax the maximum length of an input
    /// @param runs the number of inputs to try, including the corpus, which is always replayed in full
    public static void run(String target, String instrumented, int bytesMax, int runs)
            throws IOException, InterruptedException {
        String name = target.substring(target.lastIndexOf('.') + 1);
        Path work = Files.createDirectories(Path.of("target", "fuzz", name)).toAbsolutePath();
        Path found = SECONDS > 0 ? work : Files.createTempDirectory(work.getParent(), name);
        Path corpus = Path.of("src", "test", "fuzz", name).toAbsolutePath();
        assertTrue(Files.isDirectory(corpus), corpus + " is missing");
        String output = run(
                "--target_class=" + target,
                "--instrumentation_includes=" + instrumented,
                // Jazzer's checks for injections take a minute to load, and one of them
                // forbids the connections that some targets are about.
                "--custom_hook_excludes=**",
                "--disabled_hooks=com.code_intelligence.jazzer.sanitizers.ServerSideRequestForgery",
                "--reproducer_path=" + work.getParent(),
                "-artifact_prefix=" + work.getParent() + "/" + name + "-",
                SECONDS > 0 ? "-max_total_time=" + SECONDS : "-runs=" + Rounds.of(runs),
                "-seed=" + (int) Seeds.get(),
                "-timeout=60",
                "-rss_limit_mb=0",
                "-max_len=" + bytesMax,
                found.toString(),
                corpus.toString());
        System.out.println(output.lines().toList().getLast());
    }

    private static String run(String... arguments) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>();
        Collections.addAll(
                command,
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:+EnableDynamicAgentLoading",
                "-XX:+UseSerialGC",
                "-XX:TieredStopAtLevel=" + (SECONDS > 0 ? 4 : 1),
                "-Xmx512m",
                "--enable-native-access=ALL-UNNAMED",
                "--sun-misc-unsafe-memory-access=allow",
                "-cp",
                System.getProperty("java.class.path"),
                "com.code_intelligence.jazzer.Jazzer");
        Collections.addAll(command, arguments);
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, process.waitFor(), output);
        return output;
    }
}
