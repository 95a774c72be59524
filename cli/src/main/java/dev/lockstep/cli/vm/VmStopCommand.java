package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;

/// `lockstep vm stop`.
@Command(
        name = "stop",
        description = {
            "Power the guest off, and wait until it has ended.",
            "",
            "Run it on the primary. The guest receives an ACPI power-off, and is killed after --shutdown-timeout."
                    + " It stays off until `lockstep vm start` or a restart of the primary's service."
        },
        footer = {"", "Example:", "  lockstep vm stop vm1"})
final class VmStopCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--force", description = "Kill the guest at once. It loses the data that it has not written.")
    private boolean force;

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode outcome = monitor.execute("vm-stop", Json.object().put("force", force));
        System.out.println(outcome.path("killed").asBoolean() ? "the guest was killed" : "the guest is powered off");
        return 0;
    }
}
