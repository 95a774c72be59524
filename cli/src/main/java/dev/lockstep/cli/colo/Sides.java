package dev.lockstep.cli.colo;

import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.colo.PrimaryOptions;
import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.PrimaryNode;
import dev.lockstep.colo.secondary.PairNode;
import dev.lockstep.colo.secondary.SecondaryNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;

/// Runs a side of a pair as a process.
public final class Sides {
    private static final long PROGRESS_INTERVAL_NANOS = 1_000_000_000L;

    private Sides() {}

    static Side secondary(SecondaryOptions options) throws IOException {
        return SecondaryNode.start(options);
    }

    static Side node(SecondaryOptions options) throws IOException {
        return PairNode.start(options);
    }

    static Side primary(PrimaryOptions options) throws IOException, InterruptedException {
        return PrimaryNode.start(options);
    }

    /// What the process of a side serves.
    static ServerProcess.Server server(Side side, MetricsOption metrics) throws IOException {
        metrics.serve(side::execute, side::close);
        String uris = side.guestExports().stream().map(Sides::reachable).collect(Collectors.joining(" "));
        return new ServerProcess.Server(uris, side::awaitQuit, side::close);
    }

    private static String reachable(NbdUri bound) {
        return new NbdUri(Reachable.from(bound.address()), bound.export(), bound.tls()).format();
    }

    /// Tells on standard error which port was taken where any free one was asked for: the ready
    /// line has room for the guest's export alone.
    public static void tellPort(String command, String option, Address asked, String taken) {
        if (asked.takesFreePort()) {
            System.err.printf("%s: %s %s is %s%n", command, option, asked, taken);
        }
    }

    /// Tells on standard error how far the initial copy is, until it is done or broken off.
    static void showProgress(String command, Side side) {
        Thread.ofVirtual().name("progress").start(() -> watch(command, side));
    }

    private static void watch(String command, Side side) {
        SyncReport report = new SyncReport(command);
        Status.SyncProgress progress = side.status().sync();
        while (progress != null) {
            report.tell(Json.of(progress));
            // Nothing signals progress: it is looked at once a second.
            LockSupport.parkNanos(PROGRESS_INTERVAL_NANOS);
            progress = side.status().sync();
        }
        State state = side.status().state();
        if (state == State.SYNCING || state == State.RUNNING) {
            report.complete();
        }
    }
}
