package dev.lockstep.colo.vm.qemu;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.metrics.Queries;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.unix.ChildEnvironment;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One QEMU process and the supervisor's connection to its monitor. Thread-safe.
public final class Qemu implements Queries, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");

    private static final int SIGCONT = 18;
    private static final int SIGSTOP = 19;

    /// QEMU may allocate and lock all of the guest's memory before it answers.
    public static final Duration START_TIMEOUT = Duration.ofMinutes(2);

    private static final Duration CONNECT_INTERVAL = Duration.ofMillis(5);
    private static final Duration PING_INTERVAL = Duration.ofMillis(200);
    private static final Duration EXIT_TIMEOUT = Duration.ofSeconds(1);

    /// The reasons of a `SHUTDOWN` event after which the guest is to stay off.
    private static final Set<String> POWER_OFF = Set.of("guest-shutdown", "guest-reset", "host-qmp-quit");

    private final Process process;
    private final Duration timeout;
    private final Thread errorReader;
    private final QmpClient monitor;

    private volatile String lastError = "";
    private volatile boolean poweredOff;

    /// When QEMU reported its shutdown. Written before `poweredOff`.
    private volatile long shutdownNanos;

    private volatile boolean terminating;
    private volatile boolean coloInterrupted;

    /// When the last ping was sent that QEMU has answered.
    private volatile long answeredNanos = System.nanoTime();

    private volatile Consumer<Duration> pauses = _ -> {};

    /// Starts QEMU and waits for its monitor. The kernel kills the process when the calling platform
    /// thread ends, so that no guest outlives its supervisor.
    ///
    /// @param control the monitor's socket, which the command names
    /// @param timeout for each command
    public Qemu(List<String> command, Path control, Duration timeout) throws IOException, InterruptedException {
        this.timeout = timeout;
        // In a session of its own, QEMU does not get the terminal's SIGINT.
        List<String> wrapped = new ArrayList<>(List.of("setsid", "setpriv", "--pdeathsig", "KILL", "--"));
        wrapped.addAll(command);
        LOG.debug("starting {}", wrapped);
        process = ChildEnvironment.withoutTuning(new ProcessBuilder(wrapped))
                .redirectInput(new File("/dev/null"))
                .redirectOutput(ProcessBuilder.Redirect.INHERIT)
                .start();
        errorReader = Thread.ofPlatform().daemon().name("qemu-errors").start(this::readErrors);
        try {
            monitor = connect(control);
        } catch (IOException | InterruptedException e) {
            process.destroyForcibly();
            throw e;
        }
        Thread.ofVirtual().name("qemu-ping").start(this::ping);
    }

    private QmpClient connect(Path control) throws IOException, InterruptedException {
        long begin = System.nanoTime();
        while (true) {
            try {
                return QmpClient.connect(new Address.Unix(control), START_TIMEOUT, new Events());
            } catch (IOException e) {
                if (process.waitFor(CONNECT_INTERVAL)) {
                    throw new IOException("cannot start QEMU: it " + describeExit(), e);
                }
                if (System.nanoTime() - begin > START_TIMEOUT.toNanos()) {
                    throw new IOException("cannot start QEMU: " + e.getMessage(), e);
                }
            }
        }
    }

    private void readErrors() {
        try (BufferedReader lines = process.errorReader()) {
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                lastError = line;
                // QEMU reports every end of its migration stream as an error, and the supervisor knows the cause.
                LOG.atLevel(line.contains(" COLO message") ? Level.DEBUG : Level.WARN)
                        .log("{}", line);
            }
        } catch (IOException _) {
            // The process was killed.
        }
    }

    /// A ping has no time-out, so that a QEMU that hangs does not collect unanswered ones.
    private void ping() {
        try {
            while (true) {
                long sent = System.nanoTime();
                JsonNode _ = monitor.execute("query-status", Json.object(), Duration.ofDays(365));
                answeredNanos = sent;
                Thread.sleep(PING_INTERVAL);
            }
        } catch (IOException | InterruptedException _) {
            // The process has ended.
        }
    }

    /// Runs on the thread of the monitor's connection.
    private final class Events implements QmpClient.Listener {
        private @Nullable Instant stopped;

        @Override
        public void eventMessage(ObjectNode message) {
            JsonNode stamp = message.path("timestamp");
            Instant time = Instant.ofEpochSecond(
                    stamp.path("seconds").asLong(), stamp.path("microseconds").asLong() * 1000);
            switch (message.path("event").asString()) {
                case "STOP" -> stopped = time;
                case "RESUME" -> {
                    if (stopped != null) {
                        pauses.accept(Duration.between(stopped, time));
                    }
                }
                case "COLO_EXIT" -> coloInterrupted = true;
                // With `-action shutdown=pause`, a user can restart a guest that has powered off.
                case "RESET" -> poweredOff = false;
                case "SHUTDOWN" -> {
                    String reason = message.path("data").path("reason").asString();
                    shutdownNanos = System.nanoTime();
                    poweredOff = POWER_OFF.contains(reason);
                    terminating = reason.equals("host-signal");
                }
                default -> {}
            }
        }
    }

    @Override
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        return monitor.execute(command, arguments, timeout);
    }

    /// Runs a command without arguments.
    public JsonNode execute(String command) throws IOException, InterruptedException {
        return execute(command, Json.object());
    }

    /// Runs a command of the human monitor, and returns its output.
    String executeHuman(String commandLine) throws IOException, InterruptedException {
        return execute("human-monitor-command", Json.object().put("command-line", commandLine))
                .asString();
    }

    public long pid() {
        return process.pid();
    }

    /// Opens the process's address space. The file stays bound to this process even if its id is reused.
    RandomAccessFile openMemory() throws IOException {
        RandomAccessFile memory = new RandomAccessFile("/proc/%d/mem".formatted(pid()), "rw");
        if (!process.isAlive()) {
            memory.close();
            throw new IOException("QEMU has ended");
        }
        return memory;
    }

    /// Returns the size of the process's resident memory.
    public long residentPages() throws IOException {
        return Long.parseLong(
                Files.readString(Path.of("/proc/%d/statm".formatted(pid()))).split(" ", -1)[1]);
    }

    /// Whether the monitor has closed, which it does when the process ends. All events have been seen by then.
    public boolean hasExited() {
        return !monitor.isOpen();
    }

    /// Whether QEMU has received a signal such as SIGTERM. It exits once it has flushed its disks.
    public boolean isTerminating() {
        return terminating;
    }

    /// Whether the guest has powered itself off, or a user has sent `quit`.
    public boolean isPoweredOff() {
        return poweredOff;
    }

    /// Whether the guest has been powered off for longer than QEMU usually needs to exit.
    public boolean isExitOverdue() {
        return poweredOff && System.nanoTime() - shutdownNanos > EXIT_TIMEOUT.toNanos();
    }

    /// Returns a time at which QEMU was still able to answer.
    public long answeredNanos() {
        return answeredNanos;
    }

    /// Sets the receiver of the length of each pause of the guest, by QEMU's clock. It must not block.
    public void onPause(Consumer<Duration> receiver) {
        pauses = receiver;
    }

    /// Returns whether QEMU's COLO thread has given up its stream since the last call that returned true.
    boolean takeColoExit() {
        boolean interrupted = coloInterrupted;
        if (interrupted) {
            coloInterrupted = false;
        }
        return interrupted;
    }

    /// Stops or continues the process. Unlike QMP's `stop`, this works while disk requests are held.
    public void suspend(boolean suspended) {
        if (process.isAlive()) {
            int _ = Libc.call("kill", process.pid(), suspended ? SIGSTOP : SIGCONT);
        }
    }

    /// Describes the end of the process, as the predicate of a sentence.
    public String describeExit() throws InterruptedException {
        if (!process.waitFor(EXIT_TIMEOUT)) {
            return terminating ? "was terminated by a signal" : "closed its monitor";
        }
        boolean _ = errorReader.join(EXIT_TIMEOUT);
        int status = process.exitValue();
        if (status > 128) {
            return "was killed by signal " + (status - 128);
        }
        return "exited with status %d%s"
                .formatted(status, status == 0 || lastError.isEmpty() ? "" : " (%s)".formatted(lastError));
    }

    /// Kills the process, and waits for its end and for the events that it has sent.
    @Override
    public void close() {
        process.destroyForcibly();
        Process _ = process.onExit().join();
        try {
            // A command fails only after the last event has been delivered.
            JsonNode _ = execute("query-status");
        } catch (IOException _) {
            // The monitor has closed with the process.
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        monitor.close();
    }
}
