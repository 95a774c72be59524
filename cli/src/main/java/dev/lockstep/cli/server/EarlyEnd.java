package dev.lockstep.cli.server;

import dev.lockstep.cli.common.CalledAs;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/// Makes a server exit with status 0 if it is signalled before it has opened anything. Otherwise
/// the status would be 143 while the command line is parsed, which is most of the start-up time.
///
/// A signal that arrives in the launcher or during JVM start-up has its default effect.
public final class EarlyEnd {
    private static final AtomicBoolean OVER = new AtomicBoolean();

    private EarlyEnd() {}

    /// Installs the handler, if the arguments name a server. It is active until [#over] is called.
    public static void expect(String... arguments) {
        if (isServer(arguments)) {
            EndSignals.install(CalledAs.PROCESS.endsDespiteNohup());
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
                || (command.equals("vm") && role.equals("run"))
                || (List.of("hub", "cluster", "quorum").contains(command) && role.equals("serve"))
                || (command.equals("colo")
                        && (role.equals("primary")
                                || role.equals("secondary")
                                || role.equals("node")
                                || role.equals("attach")));
    }

    /// Disables the handler, because the caller handles shutdown from now on.
    public static void over() {
        OVER.set(true);
    }

    private static void end() {
        if (!OVER.get()) {
            Runtime.getRuntime().halt(0);
        }
    }
}
