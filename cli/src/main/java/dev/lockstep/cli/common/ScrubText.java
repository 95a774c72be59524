package dev.lockstep.cli.common;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import tools.jackson.databind.JsonNode;

/// Formats the key `scrub` of a quorum's or a pair's status.
public final class ScrubText {
    private ScrubText() {}

    /// Returns the last result and the progress in one line; nothing before the first scrub.
    public static Optional<String> of(JsonNode scrub, long diskBytes) {
        List<String> facts = new ArrayList<>();
        long differing = scrub.path("differingBytes").asLong();
        if (scrub.path("ageSeconds").isNumber()) {
            long repaired = scrub.path("repairedBytes").asLong();
            facts.add("completed %s ago, %s"
                    .formatted(
                            Timestamps.age(
                                    Duration.ofSeconds(scrub.path("ageSeconds").asLong())),
                            repaired + differing == 0 ? "no damage" : "repaired " + repaired + " bytes"));
        }
        long progress = scrub.path("progressBytes").asLong();
        if (progress > 0) {
            facts.add("the present one is at %d %%".formatted(100 * progress / Math.max(progress, diskBytes)));
        }
        if (scrub.path("overdue").asBoolean()) {
            facts.add("overdue, so check the log and --scrub-rate");
        }
        if (facts.isEmpty()) {
            return Optional.empty();
        }
        if (differing > 0) {
            facts.add(differing + " bytes are damaged or differ");
        }
        if (scrub.path("obstacle").isString()) {
            facts.add(scrub.path("obstacle").asString());
        }
        return Optional.of(String.join("; ", facts));
    }
}
