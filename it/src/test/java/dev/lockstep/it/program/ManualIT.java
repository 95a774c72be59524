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
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Pastes each page of the manual into a shell for each of its hosts, from top to bottom. A page has an empty directory
/// and its own network namespace. The notation is:
///
/// - An `sh` block runs, except for `./verify`, and `./lockstep demo`, which `PackageIT` runs. Every command must
///   succeed. After a final `&`, the test waits for `ready:`.
/// - A `text` block directly after it is the output. Progress, log lines, and numbers with their units are ignored,
///   except counts such as `2 of 3`. `...` stands for any text. A status query is repeated until it matches. Output
///   that contains `failed:` requires a command that fails.
/// - Without a `text` block, the commands on the pages of the quorum, COLO and `lockstep disk` must print nothing.
/// - An HTML comment `exit N` after the output requires a command that fails with that status.
/// - With a first line `# Needs ...; covered by SomeIT.`, nothing runs, and that test class must exist.
/// - With a first line such as `# On alpha and bravo`, the block runs on each of the hosts alpha, bravo or charlie,
///   which have their own shell, directory, name and address.
/// - An HTML comment that begins with `sh:` runs too. Use it for guest activity, or to check a result.
@NeedsRoot
class ManualIT {
    private static final Pattern COVERED = Pattern.compile("# Needs .*; covered by (\\w+)\\.\n");
    private static final Pattern LINK = Pattern.compile("]\\(([^#):]+)[#)]");
    private static final Pattern SCP = Pattern.compile("(?m)^scp (.*) (\\w+):" + GuideStep.DIRECTORY + "$");

    /// The pages that show the output of every step.
    private static final Pattern WITH_ALL_OUTPUT = Pattern.compile("(quorum|colo|disk).*");

    @TempDir
    private Path directory;

    /// The shell of each host. That of a page for one machine has the empty name.
    private final Map<String, Process> shells = new HashMap<>();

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
                "quorum-reference",
                "colo",
                "colo-qmp",
                "colo-qemu",
                "backup",
                "encryption",
                "disk",
                "job-recipes",
                "template-volume",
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
        boolean showsAll = WITH_ALL_OUTPUT.matcher(name).matches();
        try (Namespace network = new Namespace()) {
            for (GuideStep step : GuideStep.of(text)) {
                Matcher covered = COVERED.matcher(step.commands());
                if (covered.lookingAt()) {
                    assertTestExists(covered.group(1));
                } else if (step.hosts().isEmpty()) {
                    follow(step, shell(network, ""), directory, showsAll);
                } else {
                    for (String host : step.hosts()) {
                        follow(step, shell(network, host), directory.resolve(host), showsAll);
                    }
                }
            }
        }
    }

    /// Returns a host's shell. The hosts share the network, and each has its own name, address and directory.
    private Process shell(Namespace network, String host) throws IOException {
        Process shell = shells.get(host);
        if (shell != null) {
            return shell;
        }
        shell = network.enter("unshare", "--uts", "bash")
                .directory(directory.toFile())
                .start();
        shells.put(host, shell);
        String setUp = """
            set -Euo pipefail; trap 'failed=${failed:-$? $BASH_COMMAND}' ERR
            ip link set lo up
            """;
        if (!host.isEmpty()) {
            setUp += "mkdir -p %s; cd %s; hostname %<s; ip address add 192.0.2.%d/32 dev lo\n"
                    .formatted(String.join(" ", GuideStep.HOSTS), host, GuideStep.HOSTS.indexOf(host) + 1);
        }
        setUp += """
            export PATH='%s':/usr/bin:$PATH TMPDIR=$PWD XDG_RUNTIME_DIR=$PWD LOCKSTEP_STATE_DIR=$PWD
            export LOCKSTEP_NO_BUILD=1 no_proxy=127.0.0.1""".formatted(Lockstep.ROOT);
        assertEquals("", paste(shell, setUp, Files.createTempFile(directory, "output", "")));
        return shell;
    }

    private void follow(GuideStep step, Process shell, Path home, boolean showsAll) throws IOException {
        if (step.shown() != null && step.commands().matches(".*(status|query-).*")) {
            eventually(() -> run(step, shell, home, showsAll));
        } else {
            run(step, shell, home, showsAll);
        }
    }

    private void run(GuideStep step, Process shell, Path home, boolean showsAll) throws IOException {
        String commands = runnable(step.commands());
        Path output = Files.createTempFile(directory, "output", "");
        String failed = paste(shell, commands, output);
        if (commands.endsWith("&")) {
            eventually(() ->
                    assertTrue(Files.readString(output).contains("ready: "), commands + Files.readString(output)));
        }
        String printed = Files.readString(output).replace(home.toString(), GuideStep.DIRECTORY);
        String report = "%s\nprinted:\n%sfailed: %s\n".formatted(commands, printed, failed);
        String shown = step.shown();
        if (step.exit() != 0) {
            assertTrue(failed.startsWith(step.exit() + " "), report);
        } else {
            assertEquals(shown != null && shown.contains("failed:"), !failed.isEmpty(), report);
        }
        if (shown != null || showsAll) {
            step.assertShows(printed, report);
        }
    }

    /// Adapts commands to a checkout, and to hosts that are directories. PackageIT runs the pair's demo.
    private static String runnable(String commands) {
        String local = SCP.matcher(commands)
                .replaceAll("cp $1 ../$2")
                .replaceAll("(?m)^\\./(verify|lockstep demo(?= +#))", ":")
                .replace("./lockstep", "lockstep")
                .replace("/usr/share/doc/lockstep/examples", Lockstep.ROOT + "/packaging/examples");
        return local.contains("qemu-system-x86_64")
                ? "hash -p '%s' qemu-system-x86_64\n%s".formatted(Debian13.program("qemu-system-x86_64"), local)
                : local;
    }

    /// Runs commands, and returns the exit status and the text of the first that failed, or an empty string.
    private static String paste(Process shell, String commands, Path output) throws IOException {
        shell.outputWriter()
                .append("failed=; { %s\n} </dev/null &>>'%s'; echo $failed\n".formatted(commands, output))
                .flush();
        eventually(() ->
                assertTrue(shell.inputReader().ready(), "no end of " + commands + "\n" + Files.readString(output)));
        return shell.inputReader().readLine();
    }

    private static void eventually(ThrowingRunnable assertion) {
        await().atMost(Lockstep.RUN_LIMIT).untilAsserted(assertion);
    }

    private static void assertTestExists(String name) throws IOException {
        try (Stream<Path> files = Files.walk(Lockstep.ROOT.resolve("it/src/test/java"))) {
            assertTrue(files.anyMatch(it -> it.endsWith(name + ".java")), "There is no test " + name);
        }
    }
}
