package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;

/// `lockstep vm status`.
@Command(
        name = "status",
        description = {
            "Show whether the guest is protected, its checkpoints and its sockets.",
            "",
            "The states are protected, protecting, unprotected, link-down and suspended on the primary, standby and loading"
                    + " on the secondary, and shut-off and waiting on a host without a QEMU. `lockstep colo status` shows the disks."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep vm status vm1",
            "  lockstep vm status --json --monitor 127.0.0.1:4444 | jq -r .state"
        })
final class VmStatusCommand implements Callable<Integer> {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(50);
    private static final Duration WAIT_TIMEOUT = Duration.ofMinutes(1);

    /// The states of the guest and of the pair in which data is being copied.
    private static final Set<String> COPYING = Set.of("protecting", "loading", "syncing");

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--json", description = "Print the status as JSON.")
    private boolean json;

    @Option(
            names = "--wait",
            description =
                    "First wait until the guest is protected: for as long as its disks and its memory are being copied,"
                            + " and otherwise for up to a minute. The exit status is 1 if it is not. A server that is not"
                            + " running gets a minute to start.")
    private boolean wait;

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode status = wait ? awaitProtection() : monitor.execute("vm-status", Json.object());
        System.out.println(json ? Json.text(status) : format(status));
        return 0;
    }

    private JsonNode awaitProtection() throws IOException, InterruptedException {
        try (QmpClient client = monitor.awaitServer("lockstep vm status")) {
            for (Duration idle = Duration.ZERO; ; Thread.sleep(POLL_INTERVAL)) {
                JsonNode status = client.execute("vm-status", Json.object(), MonitorOption.ANSWER_TIMEOUT);
                if (status.path("faultTolerant").asBoolean()) {
                    return status;
                }
                JsonNode pair = client.execute("colo-status", Json.object(), MonitorOption.ANSWER_TIMEOUT);
                if (!COPYING.contains(status.path("state").asString())
                        && !COPYING.contains(pair.path("state").asString())) {
                    idle = idle.plus(POLL_INTERVAL);
                }
                if (idle.compareTo(WAIT_TIMEOUT) > 0) {
                    throw new IOException("the guest is not protected after one minute: "
                            + status.path("cause").asString("see the log"));
                }
            }
        }
    }

    private static String format(JsonNode status) {
        List<String> lines = new ArrayList<>();
        lines.add("%s: %s, %s"
                .formatted(
                        status.path("name").asString(),
                        status.path("role").asString(),
                        status.path("state").asString()));
        add(lines, "cause", status.path("cause").asString(""));
        if (status.hasNonNull("retryMs")) {
            add(
                    lines,
                    "retry",
                    "in %d s, or after `lockstep vm protect`"
                            .formatted(Math.ceilDiv(status.path("retryMs").asLong(), 1000)));
        }
        JsonNode checkpoints = status.path("checkpoints");
        if (checkpoints.isObject()) {
            String rate = checkpoints.path("perSecond").asDouble() > 0
                    ? ", lately %s per second".formatted(decimal(checkpoints, "perSecond"))
                    : "";
            add(lines, "checkpoints", checkpoints.path("completed").asLong() + rate);
            add(
                    lines,
                    "pause",
                    "%s ms, of which %s ms waiting for the disks"
                            .formatted(decimal(checkpoints, "pauseMs"), decimal(checkpoints, "storageWaitMs")));
            add(lines, "size", checkpoints.path("bytes").asLong() + " bytes per checkpoint");
        }
        for (String key : List.of("pid", "console", "qmp")) {
            add(lines, key, status.path(key).asString(""));
        }
        status.path("warnings").forEach(warning -> add(lines, "warning", warning.asString()));
        return String.join(System.lineSeparator(), lines);
    }

    private static String decimal(JsonNode object, String key) {
        return String.format(Locale.ROOT, "%.1f", object.path(key).asDouble());
    }

    private static void add(List<String> lines, String label, String value) {
        if (!value.isEmpty()) {
            lines.add("  %-11s %s".formatted(label, value));
        }
    }
}
