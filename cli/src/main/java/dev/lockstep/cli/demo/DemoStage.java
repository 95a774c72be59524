package dev.lockstep.cli.demo;

import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.io.Writer;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The demo's temporary directory, child processes and output. The directory and the processes are removed when
/// the stage is closed or this process exits.
final class DemoStage implements AutoCloseable {
    private static final String MAIN_CLASS = "dev.lockstep.cli.Main";

    private static final long START_LIMIT_SECONDS = 60;
    private static final long END_LIMIT_SECONDS = 60;
    private static final long COMMAND_LIMIT_MINUTES = 3;
    private static final double NANOS_PER_SECOND = 1e9;

    private final long startNanos = System.nanoTime();
    private final Path directory;
    private final List<Server> servers = new CopyOnWriteArrayList<>();
    private final Map<String, String> environment = new HashMap<>();
    private final Thread cleaner = Thread.ofPlatform().name("demo cleanup").unstarted(this::clean);
    private int steps;

    DemoStage() throws IOException {
        directory = Files.createTempDirectory("lockstep-demo").toAbsolutePath();
        Runtime.getRuntime().addShutdownHook(cleaner);
        System.out.printf("The demo runs in %s, and removes it at the end. Paths are relative to it.%n", directory);
    }

    /// A server process.
    static final class Server {
        private final Process process;
        private final Path errors;
        private final BlockingQueue<String> output = new LinkedBlockingQueue<>();

        private Server(Process process, Path errors) {
            this.process = process;
            this.errors = errors;
            // A virtual thread keeps its carrier while it reads a pipe, so a few servers would starve all others.
            Thread.ofPlatform().daemon().name("demo output").start(this::readOutput);
        }

        long pid() {
            return process.pid();
        }

        /// Kills the server, to simulate a crash.
        void kill() throws InterruptedException {
            process.destroyForcibly();
            process.waitFor();
        }

        /// Stops the server cleanly.
        void terminate() throws IOException, InterruptedException {
            process.destroy();
            if (!process.waitFor(END_LIMIT_SECONDS, TimeUnit.SECONDS)) {
                throw new IOException("the server did not end within a minute of SIGTERM");
            }
            if (process.exitValue() != 0) {
                throw failed("ended with status " + process.exitValue());
            }
        }

        private String awaitReady() throws IOException, InterruptedException {
            String line = output.poll(START_LIMIT_SECONDS, TimeUnit.SECONDS);
            if (line == null || !line.startsWith(ServerProcess.READY)) {
                throw failed("did not become ready");
            }
            return line.substring(ServerProcess.READY.length());
        }

        private IOException failed(String what) throws IOException {
            String printed = Files.readString(errors).strip().replaceAll("\\R+", " | ");
            return new IOException("a server " + what + ": " + printed);
        }

        private void readOutput() {
            try (BufferedReader lines = process.inputReader(StandardCharsets.UTF_8)) {
                for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                    output.add(line);
                }
                output.add("");
            } catch (IOException e) {
                output.add("");
            }
        }
    }

    /// A server that is ready, with the URI for its guest.
    record Started(Server server, String uri) {}

    Path file(String name) {
        return directory.resolve(name);
    }

    /// Begins a step of the demo with a heading.
    void beginStep(String title) {
        System.out.printf("%n%d. %s%n", ++steps, title);
    }

    /// Prints a line, prefixed with the elapsed time. Paths are shown relative to the demo's directory.
    void print(String text) {
        double seconds = (System.nanoTime() - startNanos) / NANOS_PER_SECOND;
        System.out.printf("[%6.2f s] %s%n", seconds, text.replace(directory + "/", ""));
    }

    /// Starts a server and waits until it is ready.
    Started start(String... arguments) throws IOException, InterruptedException {
        printCommand(arguments);
        Server server = launch(command(arguments));
        String uri = server.awaitReady();
        print("  %s%s".formatted(ServerProcess.READY, uri));
        return new Started(server, uri);
    }

    /// Starts any program as a server, without waiting for it.
    Server launch(List<String> command) throws IOException {
        Path errors = file("server%d.err".formatted(servers.size()));
        Server server =
                new Server(builder(command).redirectError(errors.toFile()).start(), errors);
        servers.add(server);
        return server;
    }

    /// Sets an environment variable for the following commands.
    void export(String name, String value) {
        print("$ export %s=%s".formatted(name, value));
        environment.put(name, value);
    }

    private ProcessBuilder builder(List<String> command) {
        ProcessBuilder builder = new ProcessBuilder(command);
        builder.environment().putAll(environment);
        // The hosts of a demo must not reach the guests of this machine.
        builder.environment()
                .put(Libvirt.SOCKET_VARIABLE, directory.resolve("no-libvirt").toString());
        return builder;
    }

    /// Runs a command, which must succeed, and prints and returns its output.
    String run(String... arguments) throws IOException, InterruptedException {
        String printed = runQuietly(arguments);
        printed.lines().forEach(line -> print("  " + line));
        return printed;
    }

    /// Runs a command, which must succeed, and returns its output without printing it.
    String runQuietly(String... arguments) throws IOException, InterruptedException {
        return runWithInput("", arguments);
    }

    /// Runs a command as [#runQuietly] does, with a text on its standard input.
    String runWithInput(String input, String... arguments) throws IOException, InterruptedException {
        printCommand(arguments);
        Path output = file("command.out");
        Process process = builder(command(arguments))
                .redirectErrorStream(true)
                .redirectOutput(output.toFile())
                .start();
        try (Writer pipe = process.outputWriter()) {
            pipe.write(input);
        }
        if (!process.waitFor(COMMAND_LIMIT_MINUTES, TimeUnit.MINUTES)) {
            process.destroyForcibly();
            throw new IOException("the command did not end within %d minutes".formatted(COMMAND_LIMIT_MINUTES));
        }
        String printed = Files.readString(output);
        if (process.exitValue() != 0) {
            throw new IOException(printed.strip());
        }

        return printed;
    }

    @Override
    public void close() {
        try {
            Runtime.getRuntime().removeShutdownHook(cleaner);
        } catch (IllegalStateException _) {
            // The JVM is exiting and its hook cleans up. Errors that this causes must not be reported.
            while (true) {
                LockSupport.park();
            }
        }
        clean();
    }

    /// Prints a command as a user would type it.
    private void printCommand(String... arguments) {
        String line = Stream.of(arguments)
                .map(word -> word.contains(" ") || word.contains("?") ? "'" + word + "'" : word)
                .collect(Collectors.joining(" "));
        print("$ lockstep " + line);
    }

    /// Returns the command that starts Lockstep: the launcher, which uses a start-up cache for each subcommand, or
    /// else the current JVM with the same flags and class path.
    private static List<String> command(String... arguments) {
        List<String> command = new ArrayList<>();
        String launcher = System.getProperty("lockstep.launcher");
        if (launcher != null) {
            command.add(launcher);
            command.addAll(List.of(arguments));
            return command;
        }
        command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        command.addAll(ManagementFactory.getRuntimeMXBean().getInputArguments());
        command.addAll(List.of("-cp", System.getProperty("java.class.path"), MAIN_CLASS));
        command.addAll(List.of(arguments));
        return command;
    }

    private void clean() {
        for (Server server : servers) {
            server.process.destroyForcibly().onExit().join();
        }
        try (Stream<Path> files = Files.walk(directory)) {
            files.sorted(Comparator.reverseOrder()).forEach(DemoStage::delete);
        } catch (IOException | UncheckedIOException e) {
            System.err.println("lockstep demo: " + directory + " could not be removed: " + reason(e));
        }
    }

    private static void delete(Path file) {
        try {
            Files.deleteIfExists(file);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static String reason(Exception e) {
        return String.valueOf(e.getMessage());
    }
}
