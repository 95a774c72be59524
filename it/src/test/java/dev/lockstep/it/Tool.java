package dev.lockstep.it;

import dev.lockstep.block.TimeLimits;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.Main;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.lang.foreign.Arena;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.stream.Stream;
import tools.jackson.databind.ObjectMapper;

/// Runs short `lockstep` commands, such as `img` and `io`, in JVMs that are reused, because start-up is most of their
/// cost. The static methods are thread-safe: each JVM runs one command at a time, and exits with the test JVM.
///
/// Use [Lockstep] for servers, and to test the launcher, signals or standard input.
public final class Tool implements AutoCloseable {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Deque<Tool> IDLE = new ConcurrentLinkedDeque<>();

    /// Follows a command's error output, and is followed by its exit status and a newline.
    private static final char END = '\0';

    private final Path output;
    private final Process process;
    private volatile boolean timedOut;

    private record Request(String directory, List<String> arguments) {}

    /// Starts a JVM with additional environment variables, for the commands of one thread. The caller closes it.
    public Tool(Map<String, String> environment) throws IOException {
        output = Files.createTempFile("lockstep", ".out");
        output.toFile().deleteOnExit();
        ProcessBuilder builder = new ProcessBuilder(workerCommand());
        builder.environment().put("LC_ALL", "C.UTF-8");
        builder.environment().putAll(environment);
        process = builder.redirectOutput(ProcessBuilder.Redirect.appendTo(output.toFile()))
                .start();
    }

    private static List<String> workerCommand() {
        Path build = Lockstep.ROOT.resolve("cli/target");
        List<String> command = new ArrayList<>(List.of(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "@" + Lockstep.ROOT.resolve("cli/src/build/java.options"),
                "-Djava.library.path=" + build.resolve("native/META-INF/native"),
                // The JVM reads its working directory only once. This link follows chdir.
                "-Duser.dir=/proc/self/cwd",
                "-cp",
                "%1$s/lockstep.jar:%1$s/lib/*:%2$s/it/target/test-classes".formatted(build, Lockstep.ROOT)));
        String options = System.getenv().getOrDefault("LOCKSTEP_JAVA_OPTS", "").strip();
        if (!options.isEmpty()) {
            command.addAll(List.of(options.split("\\s+")));
        }
        command.add(Worker.class.getName());
        return command;
    }

    /// Returns a shell script that runs commands in one JVM. A tab stands for a space inside an argument.
    public static String script(List<String> commands) throws IOException {
        StringBuilder script = new StringBuilder(
                "JDK_JAVA_OPTIONS=$LOCKSTEP_JAVA_OPTS '%s' <<'END'\n".formatted(String.join("' '", workerCommand())));
        for (String command : commands) {
            List<String> words = Stream.of(command.split(" ", -1))
                    .map(it -> it.replace('\t', ' '))
                    .toList();
            script.append(JSON.writeValueAsString(new Request("/", words))).append('\n');
        }
        return script + "END";
    }

    /// Counts the commands that have succeeded according to the output of a [#script].
    public static long successes(String output) {
        return output.lines().filter(line -> line.endsWith(END + "0")).count();
    }

    /// Runs a command that must succeed, and returns its standard output.
    public static String succeed(String... arguments) {
        return run(arguments).expectSuccess().output();
    }

    /// Runs a command to completion.
    public static Peer.Result run(String... arguments) {
        return runIn(Path.of(""), arguments);
    }

    /// Runs a command to completion in a directory.
    public static Peer.Result runIn(Path workDirectory, String... arguments) {
        try {
            Tool idle = IDLE.pollFirst();
            Tool tool = idle == null ? new Tool(Map.of()) : idle;
            Peer.Result result =
                    tool.execute(new Request(workDirectory.toAbsolutePath().toString(), List.of(arguments)));
            IDLE.addFirst(tool);
            return result;
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Runs a command to completion in this instance's JVM.
    public Peer.Result call(String... arguments) throws IOException {
        return execute(new Request(Path.of("").toAbsolutePath().toString(), List.of(arguments)));
    }

    @Override
    public void close() {
        Process _ = process.destroyForcibly().onExit().join();
    }

    private Peer.Result execute(Request request) throws IOException {
        Files.write(output, new byte[0]);
        process.outputWriter(StandardCharsets.UTF_8)
                .append(JSON.writeValueAsString(request) + "\n")
                .flush();
        // A read from a pipe ignores the interrupt of JUnit's timeout, so a command that hangs is killed.
        Thread watchdog = Thread.ofPlatform().daemon().start(this::killAfterLimit);
        try {
            BufferedReader reader = process.errorReader(StandardCharsets.UTF_8);
            StringBuilder errors = new StringBuilder();
            for (int next = reader.read(); next != END; next = reader.read()) {
                if (next < 0) {
                    String outcome = timedOut ? "did not end within " + Lockstep.RUN_LIMIT : "crashed";
                    String message = "%s %s: %s %s".formatted(request, outcome, Files.readString(output), errors);
                    throw timedOut ? TimeLimits.exceeded(message) : new AssertionError(message);
                }
                errors.append((char) next);
            }
            int status = Integer.parseInt(reader.readLine());
            return new Peer.Result(request.arguments(), status, Files.readString(output), errors.toString());
        } finally {
            watchdog.interrupt();
        }
    }

    private void killAfterLimit() {
        try {
            if (!process.waitFor(Lockstep.RUN_LIMIT)) {
                timedOut = true;
                process.toHandle().destroyForcibly();
            }
        } catch (InterruptedException _) {
            // The command has ended.
        }
    }

    /// The main class of the reused JVM. It reads one request from each line of its standard input.
    static final class Worker {
        private Worker() {}

        static void main() throws IOException, ReflectiveOperationException {
            Method execute = Main.class.getDeclaredMethod("execute", String[].class);
            execute.setAccessible(true);
            BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            try {
                for (String line = requests.readLine(); line != null; line = requests.readLine()) {
                    Request request = JSON.readValue(line, Request.class);
                    changeDirectory(request.directory());
                    Object status =
                            execute.invoke(null, (Object) request.arguments().toArray(String[]::new));
                    changeDirectory("/");
                    System.out.flush();
                    System.err.println("" + END + status);
                }
            } catch (ReflectiveOperationException | IOException e) {
                e.printStackTrace(System.err);
            } finally {
                System.exit(0);
            }
        }

        private static void changeDirectory(String directory) throws IOException {
            try (Arena arena = Arena.ofConfined()) {
                if (Libc.call("chdir", Libc.text(arena, directory)) != 0) {
                    throw new IOException("cannot change to the directory " + directory);
                }
            }
        }
    }
}
