package dev.lockstep.cli.hub;

import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep hub verify`.
@Command(
        name = "verify",
        description = {
            "Verify the checksums of the stored replicas and journals.",
            "",
            "The hub reads all stored data while replication continues. The exit status is 0 if everything is intact,"
                    + " and 1 if a file is damaged or cannot be read. If you interrupt this command, the hub completes"
                    + " the verification and `hub status` shows any damage."
        },
        footer = {"", "Example:", "  lockstep hub verify vm1"})
final class HubVerifyCommand implements Callable<Integer> {
    private static final long POLL_NANOS_MIN = TimeUnit.MILLISECONDS.toNanos(50);
    private static final long POLL_NANOS_MAX = TimeUnit.SECONDS.toNanos(2);

    @Mixin
    private HubClientOptions monitor = new HubClientOptions();

    @Option(names = "--json", description = "Print the result as JSON.")
    private boolean json;

    @Option(
            names = {"-p", "--progress"},
            description = "Show progress on standard error.")
    private boolean progress;

    @Parameters(arity = "0..1", paramLabel = "MACHINE", description = "The machine to verify. Default: all machines.")
    private @Nullable String machine;

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode reports;
        // One connection, because a restarted hub would report that no verification is running and no damage is known.
        try (QmpClient hub = monitor.connect()) {
            reports = verify(hub);
        }
        if (json) {
            System.out.println(Json.text(reports));
        } else if (reports.isEmpty()) {
            System.out.println("the hub has no machines");
        } else {
            reports.forEach(HubVerifyCommand::print);
        }
        return reports.valueStream().allMatch(HubVerifyCommand::isIntact) ? 0 : 1;
    }

    /// Starts the verification and returns the final reports.
    private JsonNode verify(QmpClient hub) throws IOException, InterruptedException {
        ObjectNode which = machine == null ? Json.object() : Json.object().put("machine", machine);
        JsonNode _ = hub.execute("hub-verify", which, HubClientOptions.ANSWER_TIMEOUT);
        for (long pause = POLL_NANOS_MIN; ; pause = Math.min(2 * pause, POLL_NANOS_MAX)) {
            LockSupport.parkNanos(pause);
            JsonNode reports = hub.execute("hub-verify-status", which, HubClientOptions.ANSWER_TIMEOUT);
            if (reports.valueStream().noneMatch(report -> report.path("running").asBoolean())) {
                if (progress) {
                    System.err.print("\r100 %\n");
                }
                return reports;
            }
            if (progress) {
                System.err.printf(
                        "\r%3.0f %%", 100 * sum(reports, "checkedBytes") / Math.max(1, sum(reports, "totalBytes")));
            }
        }
    }

    private static double sum(JsonNode reports, String member) {
        return reports.valueStream()
                .mapToDouble(report -> report.path(member).asDouble())
                .sum();
    }

    private static boolean isIntact(JsonNode report) {
        return report.path("damage").isEmpty() && !report.path("error").isString();
    }

    private static void print(JsonNode report) {
        String name = report.path("name").asString();
        if (isIntact(report)) {
            System.out.printf("%s: no damage found%n", name);
        }
        for (JsonNode damage : report.path("damage")) {
            System.out.printf(
                    "%s: %s is damaged: %s%n",
                    name, damage.path("file").asString(), damage.path("problem").asString());
        }
        if (report.path("error").isString()) {
            System.out.printf(
                    "%s: cannot be verified: %s%n", name, report.path("error").asString());
        }
    }
}
