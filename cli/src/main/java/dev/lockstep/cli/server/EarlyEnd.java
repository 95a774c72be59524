package dev.lockstep.cli.server;

import dev.lockstep.cli.common.CalledAs;
import java.util.concurrent.atomic.AtomicBoolean;

/// What SIGTERM means to a server that has not begun to start: nothing is open yet, so it has ended
/// well, with status 0. Without this it would be 143 for as long as the command line is being read,
/// which is most of the time until a server listens.
///
/// What comes even earlier, in the launcher or while the JVM starts, ends as it ends every program.
public final class EarlyEnd {
    private static final AtomicBoolean OVER = new AtomicBoolean();

    private EarlyEnd() {}

    /// From here on until [#over], if the arguments begin with a server's command.
    public static void expect(String... arguments) {
        if (isServer(arguments)) {
            EndSignals.heed(CalledAs.PROCESS.endsDespiteNohup());
            Runtime.getRuntime()
                    .addShutdownHook(Thread.ofPlatform().name("early end").unstarted(EarlyEnd::end));
        }
    }

    public static boolean isServer(String... arguments) {
        String command = arguments.length == 0 ? "" : arguments[0];
        String role = arguments.length < 2 ? "" : arguments[1];
        return command.equals("nbd")
                || command.equals("daemon")
                || command.equals("agent")
                || command.equals("storage-daemon")
                || (command.equals("hub") && role.equals("serve"))
                || (command.equals("colo")
                        && (role.equals("primary") || role.equals("secondary") || role.equals("node")));
    }

    /// Somebody else sees to the end now.
    public static void over() {
        OVER.set(true);
    }

    private static void end() {
        if (!OVER.get()) {
            Runtime.getRuntime().halt(0);
        }
    }
}
