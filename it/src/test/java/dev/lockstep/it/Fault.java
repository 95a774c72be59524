package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/// Injects a fault with strace into the system calls that a running process makes on a file, until it is closed.
public final class Fault implements AutoCloseable {
    /// Every call that writes to a file.
    public static final String WRITES = "pwrite64,pwritev,pwritev2,write,fallocate";

    public static final String SYNCS = "fdatasync,fsync";

    private final Process strace;
    private final Path log;

    private Fault(Process strace, Path log) {
        this.strace = strace;
        this.log = log;
    }

    /// Makes the calls fail or wait. `what` uses strace's syntax: `error=EIO`, `delay_enter=2000000`
    /// (microseconds).
    public static Fault inject(long pid, Path file, String calls, String what) {
        return inject(pid, List.of(file), calls, what);
    }

    /// Makes the calls on several files fail or wait.
    public static Fault inject(long pid, List<Path> files, String calls, String what) {
        List<String> command = new ArrayList<>(List.of(
                "strace",
                "-f",
                "-p",
                Long.toString(pid),
                "-e",
                "trace=" + calls,
                "-e",
                "inject=" + calls + ":" + what));
        files.forEach(file -> command.addAll(List.of("-P", file.toString())));
        try {
            Path log = Files.createTempFile("strace", ".log");
            Process strace = Peer.start(log, command.toArray(String[]::new));
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> Files.readString(log).contains("attached"));
            return new Fault(strace, log);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Waits until the fault has affected a call.
    public void awaitHit() {
        await().atMost(Duration.ofMinutes(1))
                .pollInterval(5, TimeUnit.MILLISECONDS)
                .until(() -> {
                    String calls = Files.readString(log);
                    return calls.contains("(DELAYED)") || calls.contains("(INJECTED)");
                });
    }

    /// Returns once the process has entered a call whose name contains `call`. The call may still be delayed.
    public void awaitEntry(String call) {
        await().until(() -> Files.readString(log).contains(call));
    }

    @Override
    public void close() {
        try {
            strace.destroy();
            strace.waitFor();
            Files.delete(log);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
