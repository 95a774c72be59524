package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import tools.jackson.databind.JsonNode;

/// `lockstep vm switchover`.
@Command(
        name = "switchover",
        description = {
            "Move a protected guest to the other host, without losing any of its work.",
            "",
            "Run it on the primary. The guest stops at a checkpoint and continues on the other host. This host then"
                    + " becomes the secondary, and the guest is protected again. The exit status is 1 if the guest did not move."
        },
        footer = {"", "Example:", "  lockstep vm switchover vm1"})
final class VmSwitchoverCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode _ = monitor.execute("vm-switchover", Json.object());
        System.out.println("the guest runs on the other host");
        return 0;
    }
}
