package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import tools.jackson.databind.JsonNode;

/// `lockstep vm unprotect`.
@Command(
        name = "unprotect",
        description = {
            "Run the guest without checkpoints, for example during a job that changes much memory.",
            "",
            "Run it on the primary. The disks stay replicated, so a failover boots the guest. It lasts until"
                    + " `lockstep vm protect`, a failover, or a restart of the primary's service."
        },
        footer = {"", "Example:", "  lockstep vm unprotect vm1"})
final class VmUnprotectCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode _ = monitor.execute("vm-unprotect", Json.object());
        System.out.println("the guest runs unprotected, and its disks stay replicated");
        return 0;
    }
}
