package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import tools.jackson.databind.JsonNode;

/// `lockstep vm start`.
@Command(
        name = "start",
        description = "Boot a guest that is powered off. Run it on the primary.",
        footer = {"", "Example:", "  lockstep vm start vm1"})
final class VmStartCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode _ = monitor.execute("vm-start", Json.object());
        System.out.println("the guest is booting");
        return 0;
    }
}
