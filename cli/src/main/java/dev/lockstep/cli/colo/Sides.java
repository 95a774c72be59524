package dev.lockstep.cli.colo;

import dev.lockstep.cli.server.Reachable;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;

/// The output that the server commands of a pair share.
public final class Sides {
    private static final long PROGRESS_INTERVAL_NANOS = 1_000_000_000L;

    private Sides() {}

    /// Returns the text of the `ready:` line.
    static String readyLine(List<NbdUri> exports) {
        return exports.stream().map(Sides::reachable).collect(Collectors.joining(" "));
    }

    private static String reachable(NbdUri bound) {
        return new NbdUri(Reachable.from(bound.address()), bound.export(), bound.tls()).format();
    }

    /// Prints the chosen address on standard error if an option gave port 0. The `ready:` line lists
    /// only the exports for clients.
    public static void printPort(String command, String option, Address asked, String taken) {
        if (asked.takesFreePort()) {
            System.err.printf("%s: %s %s is %s%n", command, option, asked, taken);
        }
    }

    /// Prints the progress of the initial resync on standard error, in the background, until it ends.
    static void showProgress(String command, Side side) {
        Thread.ofVirtual().name("progress").start(() -> watch(command, side));
    }

    private static void watch(String command, Side side) {
        SyncReport report = new SyncReport(command);
        Status.SyncProgress progress = side.status().sync();
        while (progress != null) {
            report.print(Json.of(progress));
            // There is no progress event, so the status is polled.
            LockSupport.parkNanos(PROGRESS_INTERVAL_NANOS);
            progress = side.status().sync();
        }
        State state = side.status().state();
        if (state == State.SYNCING || state == State.RUNNING) {
            report.complete();
        }
    }
}
