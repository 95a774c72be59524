package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Debian13;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.awaitility.core.ThrowingRunnable;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Pastes each page of the manual into one shell, from top to bottom. `docs/testing.md` has the
/// notation.
@NeedsRoot
class ManualIT {
    static final Pattern STEP =
            Pattern.compile("(?s)(```sh\n|<!-- sh: )(?<commands>.*?)(\n```| -->)(\n\n```text\n(?<shown>.*?)```)?");
    private static final Pattern COVERED = Pattern.compile("# Needs .*; covered by (\\w+)\\.\n");
    private static final Pattern LINK = Pattern.compile("]\\(([^#):]+)[#)]");
    private static final Pattern NUMBER = Pattern.compile("0x\\p{XDigit}+|[0-9][0-9.:]*( ([KMGT]iB|B|bytes))?");

    @TempDir
    private Path directory;

    @ParameterizedTest
    @ValueSource(
            strings = {
                "../README",
                "serve",
                "many-clients",
                "images",
                "http",
                "filters",
                "daemon",
                "quorum",
                "colo",
                "backup",
                "disk",
                "job-recipes",
                "template-volume",
                "hub",
                "monitoring",
                "configuration",
                "testing",
                "choosing",
                "glossary"
            })
    void a_page_does_what_it_says(String name) throws Exception {
        Path page = Lockstep.ROOT.resolve("docs/" + name + ".md");
        String text = Files.readString(page);
        assertFalse(
                text.replaceAll("(?s)```.*?```", "").contains("\n\n    "), "an indented block is not run: fence it");
        LINK.matcher(text)
                .results()
                .forEach(link -> assertTrue(Files.exists(page.resolveSibling(link.group(1))), link.group(1)));
        try (Namespace network = new Namespace()) {
            Process shell = network.shell().directory(directory.toFile()).start();
            paste(shell, """
                set -Euo pipefail; trap 'failed=${failed:-$BASH_COMMAND}' ERR
                export PATH='%s':/usr/bin:$PATH TMPDIR=$PWD XDG_RUNTIME_DIR=$PWD LOCKSTEP_STATE_DIR=$PWD LOCKSTEP_NO_BUILD=1 no_proxy=127.0.0.1
                ip link set lo up""".formatted(Lockstep.ROOT), null);
            if (text.contains("run_qemu")) {
                paste(shell, "hash -p '%s' qemu-system-x86_64".formatted(Debian13.program("qemu-system-x86_64")), null);
            }
            for (Matcher step = STEP.matcher(text); step.find(); ) {
                // PackageIT runs the pair's demo, and checks its output.
                String commands = step.group("commands")
                        .replaceAll("(?m)^\\./(verify|lockstep demo(?= +#))", ":")
                        .replace("./lockstep", "lockstep");
                String shown = step.group("shown");
                Matcher covered = COVERED.matcher(commands);
                if (commands.startsWith(QuorumHostsIT.ON_HOSTS)) {
                    continue;
                }
                if (covered.lookingAt()) {
                    assertTestExists(covered.group(1));
                } else if (shown != null && commands.matches(".*(status|query-).*")) {
                    eventually(() -> paste(shell, commands, shown));
                } else {
                    paste(shell, commands, shown);
                }
            }
        }
    }

    /// The shell answers a block with one line: the first command that failed, or nothing.
    private void paste(Process shell, String commands, @Nullable String shown) throws IOException {
        Path output = Files.createTempFile(directory, "output", "");
        shell.outputWriter()
                .append("failed=; { %s\n} </dev/null &>>'%s'; echo $failed\n".formatted(commands, output))
                .flush();
        eventually(() ->
                assertTrue(shell.inputReader().ready(), "no end of " + commands + "\n" + Files.readString(output)));
        String failed = shell.inputReader().readLine();
        String printed = Files.readString(output);
        String report = "%s\nprinted:\n%sfailed: %s\n".formatted(commands, printed, failed);
        assertEquals(shown != null && shown.contains("failed:"), !failed.isEmpty(), report);
        if (shown != null) {
            assertEquals(anyNumbers(shown), anyNumbers(printed), report);
        }
        if (commands.endsWith("&")) {
            eventually(() ->
                    assertTrue(Files.readString(output).contains("ready: "), commands + Files.readString(output)));
        }
    }

    private static void eventually(ThrowingRunnable assertion) {
        await().atMost(Lockstep.RUN_LIMIT).untilAsserted(assertion);
    }

    static String anyNumbers(String text) {
        return NUMBER.matcher(text).replaceAll("0").replaceAll("\\s+", " ");
    }

    private static void assertTestExists(String name) throws IOException {
        try (Stream<Path> files = Files.walk(Lockstep.ROOT.resolve("it/src/test/java"))) {
            assertTrue(files.anyMatch(it -> it.endsWith(name + ".java")), "There is no test " + name);
        }
    }
}
