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
            "Compare the disks of a running pair while its guest uses them.",
            "",
            "Ask the side that leads. Each range in which they differ is a line of the output, its"
                    + " offset and its length in bytes. The status is 1 if there was one, unless it"
                    + " was repaired."
        },
        footer = {"", "Example:", "  lockstep colo verify --monitor unix:/run/vm1.mon"})
final class VerifyCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--repair", description = "Give the secondary what this side holds wherever they differ.")
    private boolean repair;

    @Override
    public Integer call() throws IOException, InterruptedException {
        long at = 0;
        long end;
        long differing = 0;
        try (QmpClient client = monitor.connect()) {
            do {
                JsonNode verified = client.execute(
                        "colo-verify",
                        Json.object().put("offset", at).put("repair", repair),
                        MonitorOption.ANSWER_TIMEOUT);
                for (JsonNode range : verified.path("differing")) {
                    System.out.printf(
                            "%d %d%n",
                            range.path("offset").asLong(), range.path("length").asLong());
                    differing++;
                }
                at = verified.path("endBytes").asLong();
                end = verified.path("diskBytes").asLong();
            } while (at < end);
        }
        if (differing == 0) {
            System.out.printf("%d bytes are the same on both sides%n", end);
        }
        return differing == 0 || repair ? 0 : 1;
    }
}
