package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.VolumeStatus;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;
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
    private static final Duration POWER_OFF_TIMEOUT = Duration.ofMinutes(1);

    /// Allows for brief clients, such as the copy of a guest's firmware state.
    private static final Duration CLIENT_TIMEOUT = Duration.ofSeconds(5);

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
        requireNoClients(client, volume -> volume.guest() == null, "");
        JsonNode _ = client.execute("cluster-shutdown", Json.object());
        List<String> running = awaitGuests(client, timeout);
        if (!running.isEmpty() && force) {
            printProgress("powering off " + String.join(", ", running));
            JsonNode _ = client.execute("cluster-shutdown", Json.object().put("force", true));
            running = awaitGuests(client, POWER_OFF_TIMEOUT);
        }
        String remedy = ". The shutdown remains in effect; repeat the command, or run it with --cancel";
        if (!running.isEmpty() && !force) {
            throw new IOException("cannot shut down the cluster: %s still running after %d s%s or --force"
                    .formatted(
                            String.join(", ", running) + (running.size() == 1 ? " is" : " are"),
                            timeout.toSeconds(),
                            remedy));
        }
        requireNoClients(client, _ -> true, remedy);
        printProgress("stopping the volumes");
        report(client.execute("cluster-stop", Json.object()));
    }

    private void requireNoClients(ClusterClient client, Predicate<VolumeStatus> chosen, String remedy)
            throws IOException, InterruptedException {
        long deadline = System.nanoTime() + CLIENT_TIMEOUT.toNanos();
        await(() -> {
            Optional<String> used = client.status().volumes().stream()
                    .filter(volume -> volume.clients() > 0 && chosen.test(volume) && !force)
                    .map(volume -> "the volume %s has clients".formatted(volume.name()))
                    .findFirst();
            if (used.isPresent() && System.nanoTime() - deadline >= 0) {
                throw new IOException("cannot shut down the cluster: %s. Disconnect them, or pass --force%s"
                        .formatted(used.get(), remedy));
            }
            return used.orElse("");
        });
    }

    /// Waits until the guests of the online hosts are off, and returns those that are not.
    private List<String> awaitGuests(ClusterClient client, Duration limit) throws IOException, InterruptedException {
        long deadline = System.nanoTime() + limit.toNanos();
        List<String> running = new ArrayList<>();
        await(() -> {
            ClusterStatus status = client.status();
            running.clear();
            status.guests().stream()
                    .filter(guest ->
                            status.hosts().stream().anyMatch(host -> host.online() && guest.isActiveOn(host.name())))
                    .map(GuestStatus::name)
                    .forEach(running::add);
            return running.isEmpty() || System.nanoTime() - deadline >= 0
                    ? ""
                    : "waiting for " + String.join(", ", running);
        });
        return running;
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
