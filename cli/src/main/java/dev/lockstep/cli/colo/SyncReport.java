package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
/// Tells on standard error how far the copy to a new secondary is, a line each further percent.

final class SyncReport {
    private static final long PERCENT = 100;

    private final String command;

    private long told = -1;

    /// @param command who tells it
    SyncReport(String command) {
        this.command = command;
    }

    /// @param sync that member of a side's status
    void tell(JsonNode sync) {
        if (percent(sync) != told) {
            System.err.printf("%s: copied %s%n", command, text(sync));
            told = percent(sync);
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
