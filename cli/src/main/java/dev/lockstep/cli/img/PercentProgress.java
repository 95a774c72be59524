package dev.lockstep.cli.img;

import dev.lockstep.block.posix.Signals;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.cli.common.CopyProgress.Style;
import java.util.function.LongSupplier;

/// Prints a command's progress as qemu-img does. If progress is not enabled, SIGUSR1 prints it once on standard error.
final class PercentProgress {
    private PercentProgress() {}

    /// Starts reporting.
    ///
    /// @param wanted whether progress is printed continuously
    static CopyProgress start(boolean wanted, LongSupplier doneBytes, long totalBytes) {
        var progress = new CopyProgress(System.out, wanted ? Style.QEMU : Style.NONE, doneBytes, totalBytes);
        if (!wanted) {
            Thread.ofPlatform().daemon().name("progress").start(() -> reportOnSignal(progress));
        }
        return progress;
    }

    /// The launcher blocks SIGUSR1 for commands that can report progress.
    private static void reportOnSignal(CopyProgress progress) {
        while (Signals.isBlocked(Signals.USR1)) {
            int _ = Signals.await(Signals.USR1);
            System.err.printf("    (%3.2f/100%%)%n", progress.percent());
        }
    }
}
