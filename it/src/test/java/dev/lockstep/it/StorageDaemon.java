package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/// A Lockstep or QEMU storage daemon that runs in a directory, with a monitor at `qmp.sock`. Closing it kills the
/// process.
public record StorageDaemon(Path directory, Process process) implements AutoCloseable {
    /// The name of Lockstep's program. Any other name refers to one of QEMU's.
    public static final String OURS = "lockstep";

    private static final Duration START_LIMIT = Duration.ofMinutes(1);

    /// Starts a daemon and waits for its pid file, which shows that it is listening.
    public static StorageDaemon start(Path directory, String program, String... options) throws IOException {
        List<String> command = new ArrayList<>(List.of(program));
        if (program.equals(OURS)) {
            command = new ArrayList<>(List.of(Lockstep.ROOT.resolve(OURS).toString(), "daemon"));
        }
        command.addAll(List.of("--chardev", "socket,path=qmp.sock,server=on,wait=off,id=c", "--monitor", "chardev=c"));
        command.addAll(List.of(options));
        command.addAll(List.of("--pidfile", "pid"));
        Path pid = directory.resolve("pid");
        // A killed daemon leaves its pid file behind.
        boolean _ = Files.deleteIfExists(pid);
        Path log = directory.resolve("daemon.log");
        ProcessBuilder builder = new ProcessBuilder(command)
                .directory(directory.toFile())
                .redirectErrorStream(true)
                .redirectOutput(log.toFile());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        Process process = builder.start();
        await().atMost(START_LIMIT)
                .until(() ->
                        !process.isAlive() || (Files.exists(pid) && !read(pid).isBlank()));
        assertTrue(process.isAlive(), () -> read(log));
        return new StorageDaemon(directory, process);
    }

    /// Connects to the daemon's monitor.
    public Monitor monitor() {
        return new Monitor("unix:" + directory.resolve("qmp.sock"));
    }

    /// Returns the URI of an export of the daemon's NBD server, which listens at `nbd.sock`.
    public String uri(String export) {
        return "nbd+unix:///%s?socket=%s".formatted(export, directory.resolve("nbd.sock"));
    }

    /// Kills the daemon with SIGKILL.
    public void kill9() {
        process.destroyForcibly().onExit().join();
    }

    @Override
    public void close() {
        kill9();
    }

    private static String read(Path file) {
        try {
            return Files.readString(file);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
