package dev.lockstep.nbd.client;

import static java.lang.foreign.ValueLayout.ADDRESS;
import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.block.posix.Signals;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.File;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;

/// A server process that is started for one client with systemd's socket activation protocol: descriptor 3,
/// `LISTEN_FDS` and `LISTEN_PID`. `nbdkit`, `qemu-nbd` and `lockstep nbd` support it. The server is stopped by
/// [#close], and when this process exits normally.
///
/// It uses `posix_spawn` because the JDK's processes inherit no descriptor beyond standard error. A shell sets
/// `LISTEN_PID`, which is unknown before the process starts.
public final class LaunchedServer implements AutoCloseable {
    private static final String WITH_ITS_PID = "export LISTEN_PID=$$; exec \"$@\"";

    /// The first descriptor that socket activation passes.
    private static final int HANDED_IN = 3;

    private static final int AF_UNIX = 1;
    private static final int SOCK_STREAM = 1;
    private static final int SOCK_CLOEXEC = 0x80000;
    private static final int SUN_PATH_BYTES = 108;
    private static final int WNOHANG = 1;
    private static final int BACKLOG = 64;

    /// A shell reports the end by signal N as this status plus N.
    private static final int SIGNAL_STATUS = 128;

    /// Space for `posix_spawn_file_actions_t`, which takes 80 bytes in known C libraries.
    private static final int FILE_ACTIONS_BYTES = 256;

    private static final Duration POLL = Duration.ofMillis(5);

    private final List<String> command;
    private final Path directory;
    private final int pid;
    private final Thread atExit = Thread.ofPlatform().unstarted(this::leave);
    private boolean ended;

    /// The status from `waitpid`: the exit status in the second byte, or the signal in the first.
    private int waitStatus;

    private LaunchedServer(List<String> command, Path directory, int pid) {
        this.command = command;
        this.directory = directory;
        this.pid = pid;
    }

    /// Starts a server.
    ///
    /// @param command a program, looked up on the `PATH`, and its arguments
    /// @throws IOException if it cannot be started
    public static LaunchedServer start(List<String> command) throws IOException {
        requireProgram(command.getFirst());
        Path directory = Files.createTempDirectory("lockstep");
        try {
            LaunchedServer server = new LaunchedServer(command, directory, spawn(command, socket(directory)));
            Runtime.getRuntime().addShutdownHook(server.atExit);
            return server;
        } catch (IOException e) {
            remove(directory);
            throw e;
        }
    }

    /// Returns the URI of the server's default export.
    public NbdUri uri() {
        return new NbdUri(new Address.Unix(socket(directory)), "", null);
    }

    /// Returns the error to report: the server's exit if it has exited, otherwise the client's error.
    public IOException explained(IOException noticed) {
        return hasEndedWithin(Duration.ofMillis(500))
                ? new IOException(
                        "the command '%s' exited instead of serving; see its output above"
                                .formatted(String.join(" ", command)),
                        noticed)
                : noticed;
    }

    /// Stops the server and waits for it to exit, which may take long if it has much to flush.
    @Override
    public void close() {
        terminate();
        while (!hasEnded()) {
            LockSupport.parkNanos(POLL.toNanos());
        }
        try {
            Runtime.getRuntime().removeShutdownHook(atExit);
        } catch (IllegalStateException _) {
            // This process is exiting.
        }
        remove(directory);
    }

    /// Stops the server as [#close] does, for a client that has written to it.
    ///
    /// @throws IOException if the server has failed, and so may not have stored the data
    public void stop() throws IOException {
        close();
        int signal = waitStatus & 0x7f;
        int status = signal == 0 ? waitStatus >> Byte.SIZE : SIGNAL_STATUS + signal;
        if (status != 0 && status != SIGNAL_STATUS + Signals.TERM) {
            throw new IOException(
                    "the command '%s' exited with status %d, so it may not have stored the data; see its output above"
                            .formatted(String.join(" ", command), status));
        }
    }

    /// The cleanup that runs when a signal ends this process.
    private void leave() {
        terminate();
        remove(directory);
    }

    private void terminate() {
        if (!hasEnded()) {
            ProcessHandle.of(pid).ifPresent(ProcessHandle::destroy);
        }
    }

    private boolean hasEndedWithin(Duration timeout) {
        long start = System.nanoTime();
        while (!hasEnded() && System.nanoTime() - start < timeout.toNanos()) {
            LockSupport.parkNanos(POLL.toNanos());
        }
        return hasEnded();
    }

    private boolean hasEnded() {
        if (!ended) {
            try (Arena arena = Arena.ofConfined()) {
                MemorySegment status = arena.allocate(JAVA_INT);
                ended = Libc.call("waitpid", pid, status.address(), WNOHANG) != 0;
                waitStatus = status.get(JAVA_INT, 0);
            }
        }
        return ended;
    }

    private static Path socket(Path directory) {
        return directory.resolve("s");
    }

    private static void requireProgram(String program) throws IOException {
        boolean found = program.contains("/")
                ? Files.isExecutable(Path.of(program))
                : Arrays.stream(System.getenv("PATH").split(File.pathSeparator, -1))
                        .anyMatch(dir -> Files.isExecutable(Path.of(dir, program)));
        if (!found) {
            throw new IOException("there is no command '%s': install it, or give its full path".formatted(program));
        }
    }

    private static int spawn(List<String> command, Path path) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            int socket = listen(arena, path);
            long actions = arena.allocate(FILE_ACTIONS_BYTES, Long.BYTES).address();
            require(Libc.call("posix_spawn_file_actions_init", actions) == 0);
            require(Libc.call("posix_spawn_file_actions_adddup2", actions, socket, HANDED_IN) == 0);
            List<String> words = new ArrayList<>(List.of("/bin/sh", "-c", WITH_ITS_PID, "sh"));
            words.addAll(command);
            MemorySegment pid = arena.allocate(JAVA_INT);
            int error = Libc.call(
                    "posix_spawn",
                    pid.address(),
                    arena.allocateFrom("/bin/sh").address(),
                    actions,
                    0,
                    strings(arena, words).address(),
                    strings(arena, environment()).address());
            Libc.call("posix_spawn_file_actions_destroy", actions);
            Libc.call("close", socket);
            require(error == 0);
            return pid.get(JAVA_INT, 0);
        }
    }

    private static int listen(Arena arena, Path path) throws IOException {
        int socket = Libc.call("socket", AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
        require(socket >= 0);
        byte[] name = path.toString().getBytes(StandardCharsets.UTF_8);
        require(name.length < SUN_PATH_BYTES);
        MemorySegment address = arena.allocate(Short.BYTES + SUN_PATH_BYTES, Long.BYTES);
        address.set(JAVA_SHORT, 0, (short) AF_UNIX);
        MemorySegment.copy(name, 0, address, JAVA_BYTE, Short.BYTES, name.length);
        require(Libc.call("bind", socket, address.address(), address.byteSize()) == 0);
        require(Libc.call("listen", socket, BACKLOG) == 0);
        return socket;
    }

    private static List<String> environment() {
        List<String> lines = new ArrayList<>();
        for (Map.Entry<String, String> variable : System.getenv().entrySet()) {
            if (!variable.getKey().startsWith("LISTEN_")) {
                lines.add(variable.getKey() + "=" + variable.getValue());
            }
        }
        lines.add("LISTEN_FDS=1");
        return lines;
    }

    private static MemorySegment strings(Arena arena, List<String> texts) {
        MemorySegment array = arena.allocate(ADDRESS, texts.size() + 1L);
        for (int index = 0; index < texts.size(); index++) {
            array.setAtIndex(ADDRESS, index, arena.allocateFrom(texts.get(index)));
        }
        return array;
    }

    private static void require(boolean success) throws IOException {
        if (!success) {
            throw new IOException("cannot start the server command");
        }
    }

    private static void remove(Path directory) {
        try {
            Files.deleteIfExists(socket(directory));
            Files.deleteIfExists(directory);
        } catch (IOException _) {
            // The server has left a file in the directory; the system cleans temporary directories.
        }
    }
}
