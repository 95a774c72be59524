package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.procedure.ShutdownProcedure;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/// `lockstep cluster shutdown`.
@Command(
        name = "shutdown",
        description = {
            "Shut down all guests, and then stop the volumes and the service on every host.",
            "",
            "The guests stop in the reverse of their start order. Everything starts again when the hosts boot, or after"
                    + " `systemctl start lockstep@cluster` on each host. The hosts and etcd keep running."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep cluster shutdown",
            "  lockstep cluster shutdown --force --timeout 120   for a UPS"
        })
final class ShutdownCommand extends ClientCommand {
    @Option(
            names = "--timeout",
            paramLabel = "SECONDS",
            description = "How long all guests together may take to shut down. Default: 300.")
    private Duration timeout = Duration.ofMinutes(5);

    @Option(
            names = "--force",
            description = "Power off the guests that still run after --timeout, and disconnect other clients. They lose"
                    + " the data that they have not written.")
    private boolean force;

    @Option(names = "--cancel", description = "End a shutdown that is not complete, and start the guests again.")
    private boolean cancel;

    @Override
    void run(ClusterClient client) throws IOException, InterruptedException {
        if (cancel) {
            if (force) {
                throw new UsageError("--cancel and --force exclude each other");
            }
            print(client.execute("cluster-cancel-shutdown", Json.object()), "The guests may start again.");
            return;
        }
        report(new ShutdownProcedure(client, force, this::printProgress).run(timeout));
    }

    private void report(JsonNode results) throws IOException {
        List<String> failures = new ArrayList<>();
        for (Map.Entry<String, JsonNode> host : results.properties()) {
            String result = host.getValue().asText();
            if (result.equals("offline")) {
                printProgress("warning: %s is offline, so its guests and replicas were left as they are"
                        .formatted(host.getKey()));
            } else if (!result.equals("stopped")) {
                failures.add(host.getKey() + ": " + result);
            }
        }
        if (!failures.isEmpty()) {
            throw new IOException("cannot stop every host (%s); run `systemctl stop %s` there"
                    .formatted(String.join("; ", failures), SystemServices.UNIT));
        }
        print(
                results,
                "The cluster is stopped. It starts when the hosts boot, or after `systemctl start %s` on each."
                        .formatted(SystemServices.UNIT));
    }
}
