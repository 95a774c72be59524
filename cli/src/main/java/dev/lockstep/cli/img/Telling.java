package dev.lockstep.cli.img;

import picocli.CommandLine.Option;

/// The options that say how much a command that takes long tells.
final class Telling {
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

    /// Whether its progress is shown.
    boolean progress() {
        return progress && !quiet;
    }
}
