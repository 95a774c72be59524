package dev.lockstep.unix;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;

/// Names a process of this host in a file, so that a restarted server recognises it. Thread-safe.
///
/// An identity is the process's ID, its session's ID and the host's boot ID, separated by spaces.
public final class ProcessIdentity {
    private static final String BOOT = readBootId();

    private ProcessIdentity() {}

    private static String readBootId() {
        try {
            return Files.readString(Path.of("/proc/sys/kernel/random/boot_id")).strip();
        } catch (IOException _) {
            return "";
        }
    }

    /// Returns the identity of a running process. `getsid` also sees the processes that are hidden in `/proc`.
    public static Optional<String> of(int id) {
        int session = Libc.call("getsid", id);
        return session < 0 ? Optional.empty() : Optional.of(id + " " + session + " " + BOOT);
    }

    /// Returns the ID of the process with an identity; empty if it has ended, or if the text is not an identity.
    public static Optional<Integer> findRunning(String identity) {
        return Optional.of(identity)
                .filter(it -> it.matches("\\d{1,9} .*"))
                .map(it -> Integer.valueOf(it.substring(0, it.indexOf(' '))))
                .filter(id -> of(id).equals(Optional.of(identity)));
    }
}
