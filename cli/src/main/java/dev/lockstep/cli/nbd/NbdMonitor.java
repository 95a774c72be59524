package dev.lockstep.cli.nbd;

import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.ScrubOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.image.switches.SwitchStore;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.scrub.ScrubSettings;
import java.io.Closeable;
import java.io.Flushable;
import java.io.IOException;
import java.time.InstantSource;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The `--monitor` option of `lockstep nbd`: a storage daemon monitor whose graph contains the disk.
final class NbdMonitor implements Closeable {
    /// The export's name in monitor commands.
    static final String EXPORT = "disk";

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "Open a QMP monitor on unix:PATH or a loopback address such as 127.0.0.1:PORT. It has the "
                    + "commands of 'lockstep daemon', and the disk is the device 'disk'. See 'lockstep ctl'.")
    private @Nullable Address address;

    @Mixin
    private ScrubOptions scrub = new ScrubOptions();

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    private @Nullable Running running;
    private StartNodes.@Nullable Origin origin;

    /// @param server closed last, so that its clients receive the final events
    private record Running(QmpServer server, Daemon daemon) {}

    /// Rejects invalid combinations of options before anything is opened.
    void check() {
        ScrubSettings _ = scrub.settings();
        if (address != null && !address.isLoopback()) {
            throw new UsageError(
                    "--monitor %s would be reachable from other hosts without authentication; use a".formatted(address)
                            + " Unix socket or a loopback address");
        }
    }

    /// Returns the graph in which the disk is opened.
    ///
    /// @param objects the disk's objects, which a command needs to replace one of its nodes
    Graph graph(UserObjects objects) {
        if (address == null && !metrics.isGiven()) {
            return new Graph();
        }
        QmpServer server = new QmpServer(CalledAs.PROCESS.qmpVersion(), InstantSource.system());
        Running started = new Running(server, new Daemon(server));
        running = started;
        started.daemon().borrowObjects(objects);
        started.daemon().declareOtherServer();
        started.daemon().scheduleScrubs(scrub.settings());
        return started.daemon().graph();
    }

    /// Returns the owner of the graph, or null without a monitor and metrics.
    @Nullable
    Daemon daemon() {
        return running == null ? null : running.daemon();
    }

    /// Identifies this server in the records of its disk's switches.
    String name() {
        return address == null ? "" : address.toString();
    }

    void setOrigin(StartNodes.@Nullable Origin origin) {
        this.origin = origin;
    }

    /// Transfers ownership of the disk to the graph, because commands may add nodes above it.
    void adopt(OpenImage image) {
        if (running != null) {
            image.options().forEach(running.daemon()::describe);
            image.leaveToGraph();
        }
    }

    /// Scrubs the writable quorums of the disk, also without a monitor.
    ///
    /// @param image null for a directory
    /// @throws UsageError if the options of scrubs have no effect
    void scheduleScrubs(@Nullable OpenImage image) {
        boolean takesEffect = address != null;
        for (Node node : image == null ? List.<Node>of() : image.graph().nodes()) {
            takesEffect |= node.bare() instanceof QuorumDevice quorum && quorum.scheduleScrubs(scrub.settings());
        }
        if (scrub.isGiven() && !takesEffect) {
            throw new UsageError("--scrub-interval and --scrub-rate need a writable quorum: omit them");
        }
    }

    /// Adds a command to the monitor, if there is one.
    void register(Command<?> command) {
        if (running != null) {
            command.register(running.server());
        }
    }

    /// Opens the monitor, once the export exists.
    ///
    /// @param export null for a directory
    void listen(@Nullable Export export) throws IOException {
        if (running != null && export != null) {
            running.daemon().list(EXPORT, export.root(), export);
        }
        if (running != null) {
            metrics.serve(running.server()::execute);
        }
        if (running != null && address != null) {
            Daemon daemon = running.daemon();
            daemon.switches().closeWhenLeft();
            if (origin != null && export != null) {
                daemon.switches().track(Objects.requireNonNull(daemon.graph().target(export.root())), origin);
            }
            running.server().hold();
            Address _ = running.server().listen(address);
            daemon.switches().started();
            daemon.switches().trackAdded(SwitchStore.HOST, name());
            running.server().release();
        }
    }

    /// Waits until the server is done or the monitor receives `quit`.
    void awaitEnd(ServerProcess.Ending ending) throws IOException, InterruptedException {
        Running monitored = running;
        if (monitored == null) {
            ending.await();
            return;
        }
        Thread waiting = Thread.currentThread();
        Thread quitting = Thread.ofVirtual().start(() -> {
            try {
                monitored.daemon().awaitQuit();
                waiting.interrupt();
            } catch (InterruptedException _) {
                // The server has already stopped.
            }
        });
        try {
            ending.await();
        } catch (InterruptedException e) {
            if (!monitored.daemon().isEnding()) {
                throw e;
            }
        } finally {
            quitting.interrupt();
        }
    }

    /// Lists the disks to flush: the server's own, and those that monitor commands have exported.
    Map<String, Flushable> prepareStop(Map<String, Flushable> own) {
        Map<String, Flushable> disks = new HashMap<>(own);
        if (running != null) {
            disks.putAll(running.daemon().prepareStop());
        }
        return disks;
    }

    /// Cancels the jobs, so that no client's request waits for their targets.
    void cancelJobs() {
        if (running != null) {
            running.daemon().cancelJobs();
        }
    }

    /// Stops what monitor commands have started, and closes the disk. All clients have disconnected.
    @Override
    public void close() throws IOException {
        if (running != null) {
            try (QmpServer _ = running.server()) {
                running.daemon().unlist(EXPORT);
                running.daemon().close();
            }
        }
    }
}
