package dev.lockstep.cli.server;

import dev.lockstep.block.posix.Signals;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Handles the signals that stop a server. The launcher blocks them and disables the JVM's
/// handlers, which would print a thread dump on SIGQUIT and keep ignoring the signals that a shell
/// ignores in background jobs.
public final class EndSignals {
    /// A process ended by signal N exits with this value plus N.
    static final int STATUS_BASE = 128;

    private static volatile boolean quit;
    private static volatile boolean haltOnSignal;
    private static volatile @Nullable Runnable shutdown;

    private EndSignals() {}

    /// Starts the thread that waits for the signals, if they are blocked.
    ///
    /// @param despiteNohup whether SIGHUP stops the server even if it was ignored
    static void install(boolean despiteNohup) {
        Thread _ = Thread.ofPlatform().daemon().name("signals").start(() -> await(despiteNohup));
    }

    private static void await(boolean despiteNohup) {
        while (Signals.isBlocked(Signals.TERM)) {
            int signal = Signals.await(Signals.HUP, Signals.INT, Signals.QUIT, Signals.TERM);
            if (signal == Signals.HUP && !despiteNohup && Signals.isIgnored(Signals.HUP)) {
                continue;
            }
            if (haltOnSignal) {
                Runtime.getRuntime().halt(STATUS_BASE + signal);
            }
            quit |= signal == Signals.QUIT;
            Runnable direct = shutdown;
            Thread _ = Thread.ofPlatform()
                    .daemon()
                    .name("end")
                    .start(direct == null ? () -> System.exit(STATUS_BASE + signal) : direct);
        }
    }

    /// Sets what a signal runs in place of `System.exit`, which searches all jars for a logger
    /// while the images stay locked.
    static void onSignal(Runnable action) {
        shutdown = action;
    }

    /// Makes the next signal end the process immediately, without closing anything.
    static void haltOnNextSignal() {
        haltOnSignal = true;
    }

    /// Returns whether SIGQUIT has been received.
    public static boolean isQuit() {
        return quit;
    }

    /// Wraps a command so that it starts with the signals blocked, as the launcher does. The JVM
    /// unblocks all signals in its child processes.
    static List<String> blocked(List<String> command) {
        return Stream.concat(Stream.of("env", "--block-signal=HUP,INT,QUIT,TERM"), command.stream())
                .toList();
    }
}
