package dev.lockstep.cli.server;

import dev.lockstep.metrics.MetricsServer;
import dev.lockstep.metrics.Queries;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// The `--metrics` option of every server. The HTTP server runs until it is stopped or the process ends.
public final class MetricsOption {
    private static final String NAME = "--metrics";

    @Option(
            names = NAME,
            paramLabel = "[HOST:]PORT",
            description =
                    "Serve a status page, Prometheus metrics (/metrics) and a health check"
                            + " (/healthz) over HTTP. Without HOST, it listens on 127.0.0.1 and admits only the server's user and root.")
    private Address.@Nullable Tcp place;

    private volatile @Nullable MetricsServer running;

    @Spec(Spec.Target.MIXEE)
    @SuppressWarnings("NullAway.Init")
    private CommandSpec command;

    private boolean hasHost() {
        return command.findOption(NAME).originalStringValues().getLast().contains(":");
    }

    public boolean isGiven() {
        return place != null;
    }

    /// Frees the port for a successor. A process keeps its sockets after its exit while a thread waits for a disk.
    public void stopServing() {
        MetricsServer server = running;
        if (server != null) {
            server.close();
        }
    }

    /// Starts the HTTP server if the option is given, and closes `server` if that fails.
    public void serve(Queries monitor, ServerProcess.Closing server) throws IOException {
        boolean done = false;
        try {
            serve(monitor);
            done = true;
        } finally {
            if (!done) {
                server.close();
            }
        }
    }

    /// Starts the HTTP server if the option is given.
    public void serve(Queries monitor) throws IOException {
        if (place == null) {
            return;
        }
        try {
            MetricsServer server = new MetricsServer(place, monitor, !hasHost());
            running = server;
            if (place.takesFreePort()) {
                System.err.printf(
                        "%s %s is http://%s:%d/metrics%n",
                        NAME, place, place.host(), server.address().getPort());
            }
        } catch (IOException e) {
            throw new IOException("cannot listen on %s %s: %s".formatted(NAME, place, e.getMessage()), e);
        }
    }
}
