package dev.lockstep.cli.cluster;

import picocli.CommandLine.Option;

/// The option of the commands that start long work.
final class WaitOption {
    @Option(
            names = "--no-wait",
            description =
                    "Return when the request is stored. The cluster completes it in any case, also if this command is interrupted.")
    private boolean noWait;

    boolean waits() {
        return !noWait;
    }
}
