package dev.lockstep.cli.server;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.common.CalledAs;
import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;

/// Runs a server in the background, for `--fork` and `--daemonize`.
///
/// A JVM cannot fork, because only the calling thread would exist in the child. The parent
/// therefore starts a child process with the same command line, waits for its `ready:` line, and
/// exits. The child runs in a new session, and shares standard error at least until it is ready.
public final class Detached {
    /// The environment variable that marks the child process.
    private static final String VARIABLE = "LOCKSTEP_DETACHED";

    private static final File NOTHING = new File("/dev/null");
    private static final int O_RDWR = 2;
    private static final int STANDARD_OUTPUT = 1;
    private static final int STANDARD_ERROR = 2;

    private Detached() {}

    /// Returns whether this is the child process.
    public static boolean isServer() {
        return System.getenv(VARIABLE) != null;
    }

    /// Starts the child and returns the parent's exit status: 0 once the server is ready.
    public static int launch() throws IOException, InterruptedException {
        ProcessBuilder builder = new ProcessBuilder(EndSignals.blocked(commandLine()));
        builder.environment().put(VARIABLE, "1");
        Process server = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        ProcessArguments.sendTo(server);
        try (BufferedReader output = server.inputReader(StandardCharsets.UTF_8)) {
            for (String line = output.readLine(); line != null; line = output.readLine()) {
                if (line.startsWith(ServerProcess.READY)) {
                    return 0;
                }
                // The JVM writes its warnings and crash reports to standard output.
                System.err.println(line);
            }
            return server.waitFor();
        }
    }

    /// Returns the command line of this process.
    private static List<String> commandLine() throws IOException {
        List<String> command = new ArrayList<>();
        if (CalledAs.PROCESS.name().startsWith("qemu-")) {
            // The launcher has replaced argv[0] with the name of QEMU's program.
            String java =
                    Path.of(System.getProperty("java.home"), "bin", "java").toString();
            command.addAll(List.of("bash", "-c", "exec -a \"$1\" \"$0\" \"${@:2}\"", java));
        }
        command.addAll(ProcessArguments.commandLine());
        return command;
    }

    /// Starts a new session. Called in the child.
    public static void begin() {
        int _ = Libc.call("setsid");
    }

    /// Redirects the streams shared with the parent to `/dev/null`, except for a log on a terminal or in a file.
    ///
    /// @param keepErrors whether to keep standard error in any case, as `-v` requests
    public static void ready(boolean keepErrors) {
        try (Arena arena = Arena.ofConfined()) {
            long path = arena.allocateFrom(NOTHING.getPath()).address();
            int nothing = Libc.call("open", path, O_RDWR);
            if (nothing < 0) {
                return;
            }
            int _ = Libc.call("dup2", nothing, STANDARD_OUTPUT);
            if (!keepErrors && !keepsLog()) {
                int _ = Libc.call("dup2", nothing, STANDARD_ERROR);
            }
        }
    }

    /// A pipe or a socket is not kept, because its reader may wait for the end of the stream.
    private static boolean keepsLog() {
        return CalledAs.PROCESS.logsInBackground()
                && (Libc.call("isatty", STANDARD_ERROR) == 1
                        || Files.isRegularFile(Path.of("/proc/self/fd/" + STANDARD_ERROR)));
    }
}
