package dev.lockstep.cli.backup;

import dev.lockstep.backup.Interruption;
import dev.lockstep.block.posix.DelayedExit;
import dev.lockstep.hook.HookRunner;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.function.Consumer;

/// The operator's shell commands that suspend and resume the guest's writes around a backup's point in time.
record FreezeHooks(String freeze, String thaw) {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    /// Runs `action` while the guest is frozen. The thaw command runs in any case, because even a failed freeze may
    /// have frozen some file systems.
    ///
    /// @param thawFailed receives the message if the thaw command fails
    void whileFrozen(Interruption.Task action, Consumer<String> thawFailed) throws IOException, InterruptedException {
        DelayedExit.ProtectedSection untilThawed = DelayedExit.protect();
        try {
            try {
                run(freeze);
            } catch (IOException e) {
                throw new IOException(
                        "no backup was taken, because the --freeze command failed: %s. Correct it, or omit it for a crash-consistent backup"
                                .formatted(e.getMessage()),
                        e);
            }
            action.run();
        } finally {
            try {
                Interruption.shield(() -> run(thaw));
            } catch (IOException e) {
                thawFailed.accept("the --thaw command failed: %s. The guest may still be frozen; thaw it by hand"
                        .formatted(e.getMessage()));
            } finally {
                untilThawed.close();
            }
        }
    }

    private static void run(String command) throws IOException, InterruptedException {
        HookRunner.runShell(command, Map.of(), TIMEOUT);
    }
}
