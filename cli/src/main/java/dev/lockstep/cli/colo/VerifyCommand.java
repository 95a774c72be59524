package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep colo verify`.
@Command(
        name = "verify",
        description = {
            "Compare the disks of both nodes while clients use them.",
            "",
            "Run it on the primary of a running pair. It prints one line for each range that differs: the disk's name if"
                    + " there are several, the offset, and the length in bytes. The exit status is 1 if a range differs,"
                    + " unless --repair is given."
        },
        footer = {"", "Example:", "  lockstep colo verify vm1"})
final class VerifyCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--repair", description = "Copy the ranges that differ from the primary to the secondary.")
    private boolean repair;

    @Override
    public Integer call() throws IOException, InterruptedException {
        long at = 0;
        long end;
        long differing = 0;
        try (QmpClient client = monitor.connect()) {
            JsonNode disks = client.execute("colo-status", Json.object(), MonitorOption.ANSWER_TIMEOUT)
                    .path("disks");
            do {
                JsonNode verified = client.execute(
                        "colo-verify",
                        Json.object().put("offset", at).put("repair", repair),
                        MonitorOption.ANSWER_TIMEOUT);
                for (JsonNode range : verified.path("differing")) {
                    printRange(range, disks);
                    differing++;
                }
                at = verified.path("endBytes").asLong();
                end = verified.path("diskBytes").asLong();
            } while (at < end);
        }
        if (differing == 0) {
            System.out.printf("%d bytes are the same on both sides%n", end);
        } else if (!repair) {
            throw new IOException(
                    "the disks differ in the listed ranges; pass --repair to copy them from the primary to the secondary");
        } else {
            System.err.println("lockstep colo verify: copied the listed ranges from the primary to the secondary");
        }
        return 0;
    }

    private static void printRange(JsonNode range, JsonNode disks) {
        for (JsonNode disk : disks) {
            long offset =
                    range.path("offset").asLong() - disk.path("offsetBytes").asLong();
            long from = Math.max(0, offset);
            long end = Math.min(
                    disk.path("sizeBytes").asLong(),
                    offset + range.path("length").asLong());
            if (from < end) {
                String name = disks.size() > 1 ? disk.path("name").asText() + " " : "";
                System.out.printf("%s%d %d%n", name, from, end - from);
            }
        }
    }
}
