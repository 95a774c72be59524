package dev.lockstep.it.combination;

import dev.lockstep.block.Host;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.FutureTask;
import org.awaitility.Awaitility;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A server of any kind, in this JVM or in a process of its own. It can be started again after a stop.
final class Server implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    final Path monitorSocket;
    final Path exportSocket;

    /// Additional variables of a process, as arguments of `env`.
    String environment = "";

    private final Path log;
    private String command = "";
    private ServerProcess.@Nullable Server embedded;
    private @Nullable Process process;
    private @Nullable QmpClient monitor;

    Server(Path directory, String name) {
        monitorSocket = directory.resolve(name + ".qmp");
        exportSocket = directory.resolve(name + ".nbd");
        log = directory.resolve(name + ".log");
    }

    static void await(String condition, Callable<Boolean> holds) {
        Awaitility.await(condition)
                .pollInSameThread()
                .dontCatchUncaughtExceptions()
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(10))
                .atMost(TIMEOUT)
                .until(holds);
    }

    void start(boolean ownProcess, String commandLine) throws Exception {
        command = commandLine;
        if (ownProcess) {
            System.out.println("$ lockstep " + command + " &");
            process = Host.start(log, ("env " + environment + " ../lockstep " + command).split(" +"));
            await("the start", () -> !process.isAlive() || isReady());
            if (!process.isAlive()) {
                throw new IOException(Files.readString(log));
            }
        } else {
            embedded = Cli.start(command);
        }
        monitor = QmpClient.connect(new Address.Unix(monitorSocket), TIMEOUT, new QmpClient.Listener() {});
    }

    /// The daemon prints nothing, but its monitor responds only after the start.
    private boolean isReady() throws IOException {
        return command.startsWith("daemon")
                ? Files.exists(exportSocket)
                : Files.readString(log).contains(ServerProcess.READY);
    }

    void restart() throws Exception {
        start(false, command);
    }

    /// Sends SIGKILL to a server in a process of its own.
    void kill() throws InterruptedException {
        process.destroyForcibly();
        boolean _ = finish();
    }

    boolean isRunning() {
        return embedded != null || process != null;
    }

    String uri(String export) {
        return "nbd+unix:///%s?socket=%s".formatted(export, exportSocket);
    }

    JsonNode query(String name) throws Exception {
        return monitor.execute(name, Json.object(), TIMEOUT);
    }

    /// Sends a monitor command, with arguments as for [Cli#json].
    JsonNode execute(String name, String arguments, Object... values) throws Exception {
        ObjectNode parsed = Cli.json(arguments, values);
        System.out.println(monitorSocket.getFileName() + ": " + name + " " + parsed);
        return monitor.execute(name, parsed, TIMEOUT);
    }

    /// Sends `quit`, and returns whether the server has reported a clean stop.
    boolean quit() throws Exception {
        // The daemon replies only when it has closed its disks.
        FutureTask<JsonNode> reply = new FutureTask<>(() -> execute("quit", "{}"));
        Thread _ = Thread.ofVirtual().start(reply);
        if (embedded != null) {
            embedded.ending().await();
        }
        return finish();
    }

    /// Sends SIGTERM, or runs the shutdown that it starts, and returns whether the server has reported a clean stop.
    boolean terminate() throws InterruptedException {
        if (process != null) {
            process.destroy();
        }
        return finish();
    }

    private boolean finish() throws InterruptedException {
        try (QmpClient _ = monitor) {
            if (process != null) {
                int status = process.waitFor();
                System.out.print(Files.readString(log));
                return status == 0;
            }
            if (embedded != null) {
                embedded.closing().close();
            }
            return true;
        } catch (IOException e) {
            System.out.println("the stop has failed: " + e);
            return false;
        } finally {
            if (process != null) {
                process.destroyForcibly();
            }
            process = null;
            embedded = null;
            monitor = null;
        }
    }

    @Override
    public void close() {
        try {
            boolean _ = terminate();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }
}
