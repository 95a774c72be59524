package dev.lockstep.it.pair;

import static java.util.stream.Collectors.joining;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs `docs/replication.md` from top to bottom, and compares the output apart from numbers.
///
/// An `sh a` block runs on host A, and the `sh both` block precedes every command. A `text` block is the
/// output of the command before it; a last line `...` stands for further lines. A command that prints
/// `ready:` keeps running. A comment `a: ACTION` stops or kills a host's server, runs `sh COMMAND` there,
/// or sends a qemu-io command to its export.
@NeedsPeers
class PairGuideIT {
    private static final Path PAGE = Lockstep.ROOT.resolve("docs/replication.md");
    private static final Pattern STEP = Pattern.compile(
            "```sh ?(?<host>\\w*)\n(?<command>.*?)```(\n\n```text\n(?<output>.*?)```)?"
                    + "|<!-- (?<where>\\w): (?<what>.*?) -->",
            Pattern.DOTALL);
    private static final Pattern VARIES = Pattern.compile("\\b[0-9a-f]{32}\\b|[0-9]+");
    private static final String MORE_LINES = "  ...\n";
    private static final Duration STATUS_TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path home;

    private final Map<String, Process> servers = new HashMap<>();
    private String preamble = "";

    @AfterEach
    void end() {
        servers.values().forEach(Process::destroyForcibly);
    }

    @Test
    void every_command_prints_the_documented_output() throws Exception {
        for (String host : List.of("a", "b", "c", "")) {
            Files.createDirectories(home.resolve(host));
        }
        try (Etcd etcd = new Etcd(home)) {
            Matcher step = STEP.matcher(Files.readString(PAGE));
            while (step.find()) {
                String host = step.group("host");
                if (host == null) {
                    perform(step.group("where"), step.group("what"));
                } else if (host.equals("both")) {
                    preamble = onFreeAddresses(step.group("command"))
                            + "ARBITER=etcd://127.0.0.1:%d\n".formatted(etcd.port());
                } else {
                    run(host, step.group("command"), step.group("output"));
                }
            }
        }
    }

    /// Moves the hosts to random loopback addresses, so that their ports are free.
    private static String onFreeAddresses(String variables) {
        ThreadLocalRandom random = ThreadLocalRandom.current();
        return Pattern.compile("127\\.0\\.0\\.")
                .matcher(variables)
                .replaceAll("127.%d.%d.".formatted(random.nextInt(1, 255), random.nextInt(255)));
    }

    private void run(String host, String command, @Nullable String output) throws Exception {
        if (output == null) {
            shell(host, command).expectSuccess();
        } else if (output.startsWith("ready: ")) {
            Process server = builder(host, "exec " + command).start();
            assertEquals(null, servers.put(host, server), "two servers on one host");
            assertPrints(output, server.inputReader().readLine() + "\n");
        } else if (command.contains("colo status")) {
            await().atMost(STATUS_TIMEOUT)
                    .untilAsserted(
                            () -> assertPrints(output, shell(host, command).output()));
        } else {
            assertPrints(output, shell(host, command).expectSuccess().output());
        }
    }

    private void perform(String host, String what) throws Exception {
        if (what.startsWith("sh ")) {
            shell(host, what.substring("sh ".length())).expectSuccess();
            return;
        }
        switch (what) {
            case "stop" -> {
                Process server = removeServer(host);
                server.destroy();
                assertEquals(0, server.waitFor());
            }
            case "kill" -> removeServer(host).destroyForcibly().waitFor();
            default -> Guest.run("nbd+unix:///vm1?socket=" + home.resolve(host).resolve("vm1.sock"), what);
        }
    }

    private Process removeServer(String host) {
        return Objects.requireNonNull(servers.remove(host), host);
    }

    private Peer.Result shell(String host, String command) {
        return Peer.run(builder(host, command), Lockstep.RUN_LIMIT);
    }

    private ProcessBuilder builder(String host, String command) {
        ProcessBuilder builder = new ProcessBuilder("bash", "-c", preamble + command)
                .directory(home.resolve(host).toFile())
                .redirectError(home.resolve("errors").toFile());
        builder.environment().put("HOME", home.toString());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        builder.environment().merge("PATH", Lockstep.ROOT + ":", (path, root) -> root + path);
        return builder;
    }

    private void assertPrints(String shown, String printed) throws IOException {
        String actual = printed.replace(home.toString(), "");
        if (shown.endsWith(MORE_LINES)) {
            actual = actual.lines().limit(shown.lines().count() - 1).collect(joining("\n", "", "\n" + MORE_LINES));
        }
        assertEquals(anyNumbers(shown), anyNumbers(actual), Files.readString(home.resolve("errors")));
    }

    private static String anyNumbers(String text) {
        return VARIES.matcher(text).replaceAll("0");
    }
}
