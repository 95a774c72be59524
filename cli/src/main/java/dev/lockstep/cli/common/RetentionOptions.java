package dev.lockstep.cli.common;

import dev.lockstep.backup.Retention;
import picocli.CommandLine.Option;

/// The `--keep` options, for backups and snapshots.
public final class RetentionOptions {
    @Option(names = "--keep-last", paramLabel = "N", description = "Keep the N newest.")
    private int last;

    @Option(
            names = "--keep-hourly",
            paramLabel = "N",
            description = "Keep the newest of each of the last N hours that have one.")
    private int hourly;

    @Option(
            names = "--keep-daily",
            paramLabel = "N",
            description = "Keep the newest of each of the last N days that have one.")
    private int daily;

    @Option(
            names = "--keep-weekly",
            paramLabel = "N",
            description = "Keep the newest of each of the last N weeks that have one.")
    private int weekly;

    @Option(
            names = "--keep-monthly",
            paramLabel = "N",
            description = "Keep the newest of each of the last N months that have one.")
    private int monthly;

    /// Returns the retention, and rejects a negative count.
    public Retention retention() {
        return UsageError.checked(() -> new Retention(last, hourly, daily, weekly, monthly));
    }
}
