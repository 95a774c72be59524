package dev.lockstep.cli.server;

import dev.lockstep.block.posix.Signals;
import java.util.List;
import java.util.stream.Stream;

/// The signals that end a server. The launcher has them blocked and the JVM leave them alone, which
/// would print its threads on SIGQUIT, and leave ignored what a script's background ignores.
public final class EndSignals {
    /// What a shell says of a program that a signal has ended.
    static final int STATUS_BASE = 128;

    private static volatile boolean quit;
    private static volatile boolean atOnce;

    private EndSignals() {}

    /// Begins to heed them, if they are blocked.
    ///
    /// @param despiteNohup whether SIGHUP counts where it was ignored
    static void heed(boolean despiteNohup) {
        Thread _ = Thread.ofPlatform().daemon().name("signals").start(() -> await(despiteNohup));
    }

    private static void await(boolean despiteNohup) {
        while (Signals.isBlocked(Signals.TERM)) {
            int signal = Signals.await(Signals.HUP, Signals.INT, Signals.QUIT, Signals.TERM);
            if (signal == Signals.HUP && !despiteNohup && Signals.isIgnored(Signals.HUP)) {
                continue;
            }
            if (atOnce) {
                Runtime.getRuntime().halt(STATUS_BASE + signal);
            }
            quit |= signal == Signals.QUIT;
            Thread _ = Thread.ofPlatform().daemon().name("end").start(() -> System.exit(STATUS_BASE + signal));
        }
    }

    /// Has the next one end the process as it is.
    static void endAtOnce() {
        atOnce = true;
    }

    /// Whether it was SIGQUIT.
    public static boolean isQuit() {
        return quit;
    }

    /// The command that starts a server as the launcher does: the JVM gives its children no signals
    /// that are blocked.
    static List<String> blocked(List<String> command) {
        return Stream.concat(Stream.of("env", "--block-signal=HUP,INT,QUIT,TERM"), command.stream())
                .toList();
    }
}
