package dev.lockstep.cli.hub;

import static dev.lockstep.block.text.Sizes.human;

import tools.jackson.databind.JsonNode;

/// Formats a machine's status for `lockstep hub status`.
final class HubReport {
    private HubReport() {}

    static String of(JsonNode status) {
        StringBuilder text = new StringBuilder();
        text.append("%s: %s: it %s%n"
                .formatted(
                        status.path("name").asString(),
                        status.path("state").asString(),
                        status.path("sentence").asString()));
        boolean isReturning = status.path("state").asString().equals("returning");
        boolean isRecovered = status.path("state").asString().equals("recovered");
        if (status.path("lagSeconds").isNumber() && !isReturning) {
            if (!isRecovered) {
                line(
                        text,
                        "lag",
                        "%d s, %s queued, %s out of sync"
                                .formatted(
                                        status.path("lagSeconds").asLong(),
                                        human(status.path("waitingBytes").asLong()),
                                        human(status.path("staleBytes").asLong())));
            }
            line(
                    text,
                    "points",
                    "%d from %s to %s, journal %s"
                            .formatted(
                                    status.path("moments").asInt(),
                                    status.path("oldest").asString(),
                                    status.path("newest").asString(),
                                    human(status.path("journalBytes").asLong())));
        } else if (status.path("staleBytes").asLong() > 0) {
            line(text, "to copy", human(status.path("staleBytes").asLong()));
        }
        for (JsonNode volume : status.path("volumes")) {
            line(
                    text,
                    "volume",
                    "%s, %s"
                            .formatted(
                                    volume.path("name").asString(),
                                    human(volume.path("bytes").asLong())));
        }
        status.path("addedVolumes")
                .forEach(name -> line(text, "added", name.asString() + ", not in the recovery point"));
        status.path("removedVolumes")
                .forEach(name -> line(text, "removed", name.asString() + ", no longer replicated"));
        long unchecked = status.path("uncheckedBytes").asLong();
        if (unchecked > 0) {
            line(text, "warning", human(unchecked) + " have no checksums yet, so damage there goes undetected");
        }
        if (status.path("error").isString()) {
            line(text, "error", status.path("error").asString());
        }
        line(text, "action", status.path("advice").asString());
        return text.toString();
    }

    private static void line(StringBuilder text, String what, String value) {
        text.append("  %-9s%s%n".formatted(what, value));
    }
}
