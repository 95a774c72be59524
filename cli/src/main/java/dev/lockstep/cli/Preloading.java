package dev.lockstep.cli;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.qmp.Json;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Runs the slow static initializers that a command will need on other cores, while the main thread builds picocli's
/// model. Each takes a tenth or more of a short command's time. Confined to the main thread.
final class Preloading {
    /// Servers are missing, because their signal thread binds the C library.
    private static final List<String> LIBC_COMMANDS = List.of("img", "io", "copy", "quorum", "backup");

    private static final List<String> JSON_COMMANDS = List.of("quorum", "daemon", "storage-daemon");

    private final @Nullable Thread json;

    /// Starts the threads for a command line.
    Preloading(String... arguments) {
        String command = arguments.length == 0 ? "" : arguments[0];
        if (LIBC_COMMANDS.contains(command)) {
            Thread _ = start(() -> Libc.function("open"));
        }
        json = JSON_COMMANDS.contains(command) ? start(() -> Json.text(Json.object())) : null;
    }

    private static Thread start(Runnable initialization) {
        return Thread.ofPlatform().daemon().name("preloading").start(initialization);
    }

    /// Must precede any use of JSON. Jackson's classes initialize each other in cycles, in which two threads could
    /// deadlock.
    void await() throws InterruptedException {
        if (json != null) {
            json.join();
        }
    }
}
