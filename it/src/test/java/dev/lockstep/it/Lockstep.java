package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import dev.lockstep.block.TimeLimits;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;

/// One `lockstep` server process, started through the launcher, which it replaces under the same pid. Closing it
/// kills the process.
public final class Lockstep implements AutoCloseable {
    public static final Path ROOT = Path.of("..").toAbsolutePath().normalize();
    private static final Path LAUNCHER = ROOT.resolve("lockstep");
    /// The time limit for a command that runs to completion.
    public static final Duration RUN_LIMIT = Duration.ofMinutes(1);

    private static final Duration START_LIMIT = Duration.ofMinutes(1);
    private static final ObjectMapper JSON = new ObjectMapper();

    private final Process process;
    private final List<String> command;
    private final Path errors;
    private final BlockingQueue<String> outputLines;
    private final String uri;

    private Lockstep(
            Process process, List<String> command, Path errors, BlockingQueue<String> outputLines, String uri) {
        this.process = process;
        this.command = command;
        this.errors = errors;
        this.outputLines = outputLines;
        this.uri = uri;
    }

    /// Starts a server and returns once it printed its `ready:` line.
    public static Lockstep start(String... arguments) {
        return start(Map.of(), arguments);
    }

    /// Starts a server with additional environment variables, for fault shims and JVM options.
    public static Lockstep start(Map<String, String> environment, String... arguments) {
        return start(environment, command(arguments));
    }

    /// Starts a server of another build.
    public static Lockstep start(Path launcher, String... arguments) {
        List<String> command = command(arguments);
        command.set(0, launcher.toString());
        return start(Map.of(), command);
    }

    /// Starts a server in a network namespace.
    public static Lockstep start(Namespace network, String... arguments) {
        return start(Map.of(), List.of(network.lockstep(arguments)));
    }

    private static Lockstep start(Map<String, String> environment, List<String> command) {
        try {
            Path errors = Files.createTempFile("lockstep", ".err");
            Process process =
                    builder(command, environment).redirectError(errors.toFile()).start();
            BlockingQueue<String> lines = new LinkedBlockingQueue<>();
            Thread reader = Thread.ofPlatform().daemon().start(() -> drain(process, lines));
            long deadline = System.nanoTime() + START_LIMIT.toNanos();
            String first = null;
            while (first == null && (reader.isAlive() || !lines.isEmpty()) && System.nanoTime() - deadline < 0) {
                first = lines.poll(100, TimeUnit.MILLISECONDS);
            }
            if (first == null || !first.startsWith("ready: ")) {
                boolean timedOut = first == null && reader.isAlive() && process.isAlive();
                process.destroyForcibly().waitFor();
                String message = "%s printed no ready line but %s and: %s"
                        .formatted(String.join(" ", command), first, Files.readString(errors));
                throw timedOut ? TimeLimits.exceeded(message) : new AssertionError(message);
            }
            return new Lockstep(process, command, errors, lines, first.substring("ready: ".length()));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    /// Starts a server that may never become ready, with both output streams in a file. The caller stops it.
    public static Process launch(Path output, String... arguments) {
        return launch(output, Map.of(), arguments);
    }

    /// Starts a server that may never become ready, with additional environment variables.
    public static Process launch(Path output, Map<String, String> environment, String... arguments) {
        try {
            return builder(command(arguments), environment)
                    .redirectErrorStream(true)
                    .redirectOutput(output.toFile())
                    .start();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Runs a command to completion.
    public static Peer.Result run(String... arguments) {
        return Peer.run(builder(command(arguments), Map.of()), RUN_LIMIT);
    }

    /// Runs a command to completion with additional environment variables.
    public static Peer.Result run(Map<String, String> environment, String... arguments) {
        return Peer.run(builder(command(arguments), environment), RUN_LIMIT);
    }

    /// Runs a command to completion in a directory.
    public static Peer.Result runIn(Path directory, String... arguments) {
        return Peer.run(builder(command(arguments), Map.of()).directory(directory.toFile()), RUN_LIMIT);
    }

    /// Runs a command to completion with a file as its standard input.
    public static Peer.Result run(Path input, String... arguments) {
        return Peer.run(builder(command(arguments), Map.of()).redirectInput(input.toFile()), RUN_LIMIT);
    }

    /// Runs a command that must succeed, and returns its standard output.
    public static String succeed(String... arguments) {
        return run(arguments).expectSuccess().output();
    }

    /// Returns the output of `colo status --json` for a monitor.
    public static JsonNode status(String monitor) {
        return JSON.readTree(succeed("colo", "status", "--json", "--monitor", monitor));
    }

    /// The URI of the guest's export.
    public String uri() {
        return uri;
    }

    public long pid() {
        return process.pid();
    }

    public boolean isAlive() {
        return process.isAlive();
    }

    /// Returns the standard error output so far.
    public String errors() {
        try {
            return Files.readString(errors);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Returns the log lines of level WARN and ERROR so far.
    public List<String> warnings() {
        return errors().lines()
                .filter(line -> line.contains("] WARN ") || line.contains("] ERROR "))
                .toList();
    }

    /// Returns the standard output after the ready line.
    public List<String> furtherOutput() {
        return List.copyOf(outputLines);
    }

    /// Kills the process with SIGKILL.
    public void kill9() {
        process.destroyForcibly();
        await();
    }

    /// Stops the process with SIGTERM, and returns its exit status.
    public int terminate() {
        process.destroy();
        return await();
    }

    /// Sends a signal by name, such as `STOP` or `CONT`.
    public void signal(String name) {
        Peer.run("kill", "-" + name, Long.toString(pid())).expectSuccess();
    }

    /// Waits for the process to exit and returns its exit status.
    public int await() {
        try {
            if (!process.waitFor(60, TimeUnit.SECONDS)) {
                process.destroyForcibly();
                throw TimeLimits.exceeded("%s did not end: %s".formatted(command, errors()));
            }
            return process.exitValue();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    @Override
    public void close() {
        if (process.isAlive()) {
            kill9();
        }
        try {
            Files.deleteIfExists(errors);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Override
    public String toString() {
        return String.join(" ", command) + "\n" + errors();
    }

    private static List<String> command(String... arguments) {
        List<String> command = new ArrayList<>();
        command.add(LAUNCHER.toString());
        command.addAll(List.of(arguments));
        return command;
    }

    /// Resets SIGINT, which is ignored if a shell runs the tests in the background.
    private static ProcessBuilder builder(List<String> command, Map<String, String> environment) {
        List<String> whole = new ArrayList<>(List.of("env", "--default-signal=INT"));
        whole.addAll(command);
        ProcessBuilder builder = new ProcessBuilder(whole);
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        builder.environment().putAll(environment);
        return builder;
    }

    private static void drain(Process process, BlockingQueue<String> lines) {
        try (BufferedReader reader = new BufferedReader(process.inputReader(StandardCharsets.UTF_8))) {
            for (@Nullable String line = reader.readLine(); line != null; line = reader.readLine()) {
                lines.add(line);
            }
        } catch (IOException e) {
            lines.add("standard output broke: " + e);
        }
    }
}
