package dev.lockstep.cli.vm;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.colo.vm.VmStatus;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;

/// `lockstep vm failover`.
@Command(
        name = "failover",
        aliases = "promote",
        description = {
            "Run the guest on this host in place of a lost primary.",
            "",
            "If the pair has no arbiter, first make sure that the old primary is switched off. The standby guest"
                    + " continues from its last checkpoint. If there is no standby guest, the guest boots from the disks, which"
                    + " have every write that was replicated. To move the guest off a working primary, use `lockstep vm switchover`.",
            "",
            "For a new pair, run `vm promote` once to make this host the first primary. The other host's disks"
                    + " must be blank or copies. With --force, they are overwritten whatever they hold, if its node is running."
        },
        footer = {"", "Example:", "  lockstep vm failover vm1"})
final class VmFailoverCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--force", description = "Promote the node even if data may be lost.")
    private boolean force;

    @Override
    public Integer call() throws IOException, InterruptedException {
        JsonNode status = monitor.execute("vm-failover", Json.object().put("force", force));
        String outcome = switch (status.path("origin").asString()) {
            case VmStatus.TAKEOVER -> "continues from its last checkpoint";
            case VmStatus.BOOT -> "is booting from its disks";
            default -> "is not running: " + status.path("cause").asString();
        };
        System.out.printf(
                "%s: this node is the primary, and the guest %s%n",
                status.path("name").asString(), outcome);
        return 0;
    }
}
