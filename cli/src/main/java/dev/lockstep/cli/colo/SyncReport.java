package dev.lockstep.cli.colo;

import tools.jackson.databind.JsonNode;

/// Prints the progress of a resync on standard error, one line per percent.

final class SyncReport {
    private static final long PERCENT = 100;

    private final String command;

    private long printedPercent = -1;

    /// @param command the prefix of each line
    SyncReport(String command) {
        this.command = command;
    }

    /// Prints a line if the percentage has changed.
    ///
    /// @param sync the `sync` member of a node's status
    void print(JsonNode sync) {
        if (percent(sync) != printedPercent) {
            System.err.printf("%s: copied %s%n", command, text(sync));
            printedPercent = percent(sync);
        }
    }

    static String text(JsonNode sync) {
        long left = sync.path("secondsLeft").asLong();
        return "%d of %d bytes (%d %%)%s"
                .formatted(
                        sync.path("copiedBytes").asLong(),
                        sync.path("totalBytes").asLong(),
                        percent(sync),
                        left > 0 ? ", %d s left".formatted(left) : "");
    }

    private static long percent(JsonNode sync) {
        return PERCENT
                * sync.path("copiedBytes").asLong()
                / Math.max(1, sync.path("totalBytes").asLong());
    }

    void complete() {
        System.err.println(command + ": the copy is complete (100 %)");
    }
}
