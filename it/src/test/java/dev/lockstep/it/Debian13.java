package dev.lockstep.it;

import java.nio.file.Path;
import java.time.Duration;

/// Debian 13's NBD programs. Its QEMU 10 and libnbd 1.22 support extended headers, which Debian 12's do not.
/// `it/rigs/debian13` unpacks them once for each machine.
public final class Debian13 {
    public static final Path RIGS = Lockstep.ROOT.resolve("it").resolve("rigs");

    /// Downloading and unpacking takes 30 s, and another test may already be doing it.
    private static final Duration UNPACKING_LIMIT = Duration.ofMinutes(5);

    private Debian13() {}

    /// Returns the path of a Debian 13 program, which [Peer] can run like any other.
    public static String program(String name) {
        return Root.PATH.resolve("bin").resolve(name).toString();
    }

    /// Runs a Debian 13 program to completion.
    public static Peer.Result run(String name, String... arguments) {
        String[] command = new String[arguments.length + 1];
        command[0] = program(name);
        System.arraycopy(arguments, 0, command, 1, arguments.length);
        return Peer.run(command);
    }

    /// Unpacked on first use.
    private static final class Root {
        private static final Path PATH =
                Path.of(Peer.run(new ProcessBuilder(RIGS.resolve("debian13").toString()), UNPACKING_LIMIT)
                        .expectSuccess()
                        .output()
                        .strip());
    }
}
