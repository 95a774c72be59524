package dev.lockstep.block;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/// Kills and awaits processes that are not children of the test JVM, such as daemons.
public final class Processes {
    private Processes() {}

    /// Kills the processes with `SIGKILL`, and returns when all have released their files and sockets.
    public static void kill(List<ProcessHandle> processes) {
        processes.forEach(ProcessHandle::destroyForcibly);
        await().until(() -> processes.stream().allMatch(Processes::hasExited));
    }

    /// Returns whether all threads of the process have exited. Unlike [ProcessHandle#isAlive] this does
    /// not wait for init to reap an orphan, which takes seconds in some containers.
    public static boolean hasExited(ProcessHandle process) {
        try {
            String status = Files.readString(Path.of("/proc", Long.toString(process.pid()), "status"));
            return status.contains("State:\tZ") && status.contains("Threads:\t1\n");
        } catch (IOException _) {
            return !process.isAlive();
        }
    }
}
