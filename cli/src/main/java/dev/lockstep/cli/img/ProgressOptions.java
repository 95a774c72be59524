package dev.lockstep.cli.img;

import picocli.CommandLine.Option;

/// The `--progress` and `--quiet` options of long-running commands.
final class ProgressOptions {
    @Option(
            names = {"-p", "--progress"},
            description = "Show progress.")
    private boolean progress;

    @Option(
            names = {"-q", "--quiet"},
            description = "Print only errors.")
    private boolean quiet;

    boolean quiet() {
        return quiet;
    }

    /// Returns whether progress is shown.
    boolean progress() {
        return progress && !quiet;
    }
}
