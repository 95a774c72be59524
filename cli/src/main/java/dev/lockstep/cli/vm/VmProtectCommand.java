package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import tools.jackson.databind.JsonNode;

/// `lockstep vm protect`.
@Command(
        name = "protect",
        description = {
            "Protect the guest now, and wait until it is protected.",
            "",
            "Run it on the primary. It undoes `lockstep vm unprotect`, and cancels the delay after a failed attempt."
                    + " The exit status is 1 if this attempt fails or the secondary is not connected; Lockstep then keeps trying."
        },
        footer = {"", "Example:", "  lockstep vm protect vm1"})
final class VmProtectCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode _ = monitor.execute("vm-protect", Json.object());
        System.out.println("the guest is protected");
        return 0;
    }
}
