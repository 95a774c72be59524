package dev.lockstep.cli.nbd;

import dev.lockstep.block.Urls;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.block.posix.Signals;
import dev.lockstep.cli.server.PrivateSocket;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.unix.ChildEnvironment;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// nbdkit's options that tie the server's lifetime to another process: `--run` and `--exit-with-parent`.
final class NbdCaptive implements ServerProcess.Ending, Closeable {
    private static final int PR_SET_PDEATHSIG = 1;

    @Option(
            names = "--run",
            paramLabel = "COMMAND",
            description = "Run COMMAND in a shell, then exit with its status. $uri (or $nbd), $unixsocket, $port and "
                    + "$exportname identify the server. Without an address option the server listens on a private "
                    + "Unix socket.")
    private @Nullable String command;

    @Option(names = "--exit-with-parent", description = "Exit when the parent process exits or is killed.")
    private boolean withParent;

    private @Nullable PrivateSocket socket;
    private @Nullable Process running;

    /// Until the command has ended, the status of one that SIGTERM has interrupted.
    private volatile int status = 128 + Signals.TERM;

    boolean hasCommand() {
        return command != null;
    }

    boolean hasParent() {
        return withParent;
    }

    /// Creates the private socket for `--run`.
    Path socket() throws IOException {
        socket = PrivateSocket.create();
        return socket.path();
    }

    /// Requests SIGTERM when the parent exits. The calling thread must live as long as the process.
    void followParent() {
        if (withParent) {
            int _ = Libc.call("prctl", PR_SET_PDEATHSIG, Signals.TERM);
        }
    }

    /// Starts the command, if there is one.
    void start(NbdUri server) throws IOException {
        if (command == null) {
            return;
        }
        ProcessBuilder builder = ChildEnvironment.withoutTuning(new ProcessBuilder("sh", "-c", command))
                .inheritIO();
        if (!Urls.redact(command).equals(command)) {
            // Unlike the shell's arguments, its environment is hidden from other users.
            builder.command("sh", "-c", "eval \"$LOCKSTEP_RUN\"").environment().put("LOCKSTEP_RUN", command);
        }
        String uri = server.format();
        builder.environment().putAll(Map.of("uri", uri, "nbd", uri, "exportname", server.export()));
        builder.environment()
                .putAll(
                        switch (server.address()) {
                            case Address.Unix(var path) -> Map.of("unixsocket", path.toString(), "port", "");
                            case Address.Tcp(var _, int port) ->
                                Map.of("unixsocket", "", "port", Integer.toString(port));
                        });
        running = builder.start();
    }

    @Override
    public void await() throws InterruptedException {
        status = running == null ? 0 : running.waitFor();
    }

    @Override
    public int status() {
        return status;
    }

    /// Terminates the command if it is still running.
    @Override
    public void close() throws IOException {
        try (PrivateSocket _ = socket) {
            if (running != null) {
                running.destroy();
            }
        }
    }
}
