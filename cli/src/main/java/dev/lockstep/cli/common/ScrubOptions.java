package dev.lockstep.cli.common;

import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.scrub.ScrubSettings;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The options that schedule the scrubs of a quorum or a pair.
public final class ScrubOptions {
    @Option(
            names = "--scrub-interval",
            paramLabel = "TIME",
            converter = Converters.Interval.class,
            description = "The pause between two scrubs, which compare and repair all copies of a replicated disk: in"
                    + " seconds or with the unit m, h or d; 0 switches scrubbing off. Default: 30d.")
    private @Nullable Duration interval;

    @Option(
            names = "--scrub-rate",
            paramLabel = "BYTES",
            description = "How much a scrub reads from each copy per second. Default: 32M.")
    private @Nullable Bytes rate;

    public boolean isGiven() {
        return interval != null || rate != null;
    }

    /// Returns the settings, with defaults for what was not given.
    ///
    /// @throws UsageError if a value is invalid
    public ScrubSettings settings() {
        if (interval != null && interval.toNanosPart() != 0) {
            throw new UsageError("--scrub-interval takes whole seconds");
        }
        ScrubSettings usual = ScrubSettings.MONTHLY;
        return UsageError.checked(() -> new ScrubSettings(
                interval == null ? usual.intervalSeconds() : interval.toSeconds(),
                rate == null ? usual.bytesPerSecond() : rate.count()));
    }

    /// Returns the keys and values of the given options, for an option file.
    ///
    /// @throws UsageError if a value is invalid
    public Map<String, Long> given() {
        ScrubSettings settings = settings();
        Map<String, Long> values = new LinkedHashMap<>();
        if (interval != null) {
            values.put("scrub-interval", settings.intervalSeconds());
        }
        if (rate != null) {
            values.put("scrub-rate", settings.bytesPerSecond());
        }
        return values;
    }
}
