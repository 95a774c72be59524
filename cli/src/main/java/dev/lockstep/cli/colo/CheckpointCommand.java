package dev.lockstep.cli.colo;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;

/// `lockstep colo checkpoint`.
@Command(
        name = "checkpoint",
        description = {
            "Take a checkpoint: a point in time to which the secondary can roll back.",
            "",
            "Run it on the primary, in checkpoint or colo mode. Sync mode has no checkpoints. When the command succeeds,"
                    + " the checkpoint is durable on both nodes, and a failover to it keeps every earlier write. Requests"
                    + " pause for a few milliseconds plus the time to flush both disks.",
            "",
            "If the command fails, the secondary has the previous checkpoint, or the new one if only its reply was lost.",
            "",
            "A secondary rejects the command while it is connected to a primary. On a disconnected secondary, the"
                    + " command discards what that node's guest has written since the last checkpoint."
        },
        footer = {"", "Example:", "  lockstep colo checkpoint vm1"})
final class CheckpointCommand implements Callable<Integer> {
    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Override
    public Integer call() throws IOException, InterruptedException {
        long epoch = monitor.execute("colo-checkpoint-now", Json.object())
                .path("epoch")
                .asLong();
        System.out.printf("checkpoint %d is durable%n", epoch);
        return 0;
    }
}
